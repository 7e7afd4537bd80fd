package client

import (
	"cmp"
	"context"
	"iter"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/fence"
	"github.com/latchkey-db/latchkey/internal/format/queue"
)

// Holder describes a holder of a lock. For a user of etcd's recipes, only Key and Token are set.
type Holder struct {
	// Key is the key of the holder's queue entry, relative to the client's namespace.
	Key   string
	Token fence.Token
	// Name is "HOST:PID" for a user of this package. The other clients put that into Client.
	Name string
	// Client, Metadata, Shared, Permits and Of are the options of the holder's request.
	Client, Metadata string
	Shared           bool
	Permits, Of      int
}

// Holders returns the holders of a lock, oldest first. The result can be outdated when it arrives, so it
// does not replace fencing. While the cluster is unavailable, Holders retries until ctx ends.
func (c *Client) Holders(ctx context.Context, name string) ([]Holder, error) {
	if name == "" {
		return nil, errEmptyName
	}
	entries, _, err := c.entries(ctx, name, false)
	if err != nil {
		return nil, err
	}
	q := queue.New(entries)
	q.Advance(func(*queue.Key) {})
	var holders []Holder
	for _, kv := range entries {
		if key := q.Get(string(kv.Key)); !key.Holds || key.Auxiliary {
			continue
		}
		e := queue.EntryOf(kv)
		holders = append(holders, Holder{
			Key: string(kv.Key), Token: fence.Token(kv.CreateRevision), Name: string(e.HolderName),
			Client: e.Client, Metadata: e.Metadata, Shared: e.Mode == queue.Shared, Permits: e.Permits, Of: e.Of,
		})
	}
	return holders, nil
}

// Leader describes the leader of an election. The zero Leader means that the election has no candidate.
type Leader struct {
	// Key is the leader's key, relative to the client's namespace.
	Key   string
	Value string
	Token fence.Token
}

// Leader returns the leader of an election, or ErrNoLeader. While the cluster is unavailable, it retries
// until ctx ends.
func (c *Client) Leader(ctx context.Context, election string) (Leader, error) {
	leader, _, err := c.leader(ctx, election)
	if err == nil && leader == (Leader{}) {
		err = ErrNoLeader
	}
	return leader, err
}

func (c *Client) leader(ctx context.Context, election string) (_ Leader, rev int64, _ error) {
	if election == "" {
		return Leader{}, 0, errEmptyName
	}
	// An entry shares its create revision with its lock-delay key and hold key. Nobody leads while only those remain.
	resp, err := c.read(ctx, election+"/", append(clientv3.WithFirstCreate(), clientv3.WithLimit(3))...)
	if err != nil {
		return Leader{}, 0, err
	}
	for _, kv := range resp.Kvs {
		if kv.CreateRevision == resp.Kvs[0].CreateRevision && !queue.EntryOf(kv).Auxiliary {
			return Leader{Key: string(kv.Key), Value: string(kv.Value), Token: fence.Token(kv.CreateRevision)}, resp.Header.Revision, nil
		}
	}
	return Leader{}, resp.Header.Revision, nil
}

// Observe yields the leader of an election, and then each change of the leader or its value. It yields the
// zero Leader if there is none. It may skip a state that lasts only briefly, but never goes back to an
// older one.
//
// Observe continues through node failures and outages. It ends by yielding an error: the cause of ctx,
// ErrClosed, or a permanent error such as a missing permission.
func (c *Client) Observe(ctx context.Context, election string) iter.Seq2[Leader, error] {
	return func(yield func(Leader, error) bool) {
		ctx, cancel := c.within(ctx)
		defer cancel()
		leader, rev, err := c.observed(ctx, election)
		for err == nil {
			if !yield(leader, nil) {
				return
			}
			leader, rev, err = c.nextLeader(ctx, election, leader, rev)
		}
		yield(Leader{}, cmp.Or(context.Cause(ctx), err))
	}
}

// observed is like leader, but retries after a failed login.
func (c *Client) observed(ctx context.Context, election string) (Leader, int64, error) {
	for {
		if leader, rev, err := c.leader(ctx, election); !c.retryLogin(ctx, err) {
			return leader, rev, err
		}
	}
}

// nextLeader waits until the leader differs from the one that was read at rev.
func (c *Client) nextLeader(ctx context.Context, election string, was Leader, rev int64) (Leader, int64, error) {
	watching, stop := context.WithCancel(ctx)
	defer stop()
	key, opts := was.Key, []clientv3.OpOption(nil)
	if key == "" {
		key, opts = election+"/", append(opts, clientv3.WithPrefix())
	}
	var changed context.Context
	for {
		if changed == nil || changed.Err() != nil {
			var notify context.CancelFunc
			changed, notify = context.WithCancel(watching)
			c.onEvent(changed, key, rev, notify, opts...)
		}
		_ = c.awaitPoll(changed) // the read reports an ended context
		leader, at, err := c.observed(ctx, election)
		if err != nil || leader != was {
			return leader, at, err
		}
		rev = at
	}
}

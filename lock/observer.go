package lock

import (
	"context"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/keyspace"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/router"
)

// Observe calls emit for each leader of an election and each value that it proclaims, with the revision at which it was
// seen. It returns when ctx ends, or with the error of emit or of a watch. As in etcd, a failed read just ends it.
func (s *Service) Observe(ctx context.Context, name []byte, emit func(leader *mvccpb.KeyValue, rev int64) error) error {
	prefix := prefixOf(name)
	o := s.newObserver(ctx, prefix)
	defer o.close()
	o.emit = emit
	for {
		resp, err := s.store.Read(ctx, router.Query{Range: oldest(prefix)})
		switch {
		case err != nil:
			return ctx.Err()
		case len(resp.Kvs) > 0:
			err = o.followLeader(ctx, resp.Kvs[0], resp.Header.Revision)
		default:
			err = o.awaitCandidate(ctx, prefix, resp.Header.Revision)
		}
		if err != nil {
			return err
		}
	}
}

// newObserver returns an observer of a queue for the client of ctx, against whose budgets its events count. The client
// must read the queue before the observer watches it, and close the observer.
func (s *Service) newObserver(ctx context.Context, prefix string) *observer {
	o := &observer{watchers: s.store.NewWatchGroup(), access: s.store.QueueAccess(prefix, "")}
	o.watchers.Pace(ctx)
	return o
}

func (o *observer) close() {
	o.access.Close()
	o.watchers.Close()
}

// observer is one call of Observe or Watch.
type observer struct {
	watchers router.Watchers
	access   *keyspace.AccessCheck
	emit     func(leader *mvccpb.KeyValue, rev int64) error
	// idle, unless it is nil, is called when there is nothing to see, and says when to call it
	// again if there still is not.
	idle func(context.Context) (next time.Duration, err error)
}

// followLeader emits a leader that was seen at a revision, and then its new values until its key is deleted.
func (o *observer) followLeader(ctx context.Context, leader *mvccpb.KeyValue, rev int64) error {
	if err := o.emit(leader, rev); err != nil {
		return err
	}
	return o.watch(ctx, mvcc.WatchOptions{Key: leader.Key, Start: rev + 1}, func(b *mvcc.WatchBatch) (bool, error) {
		for _, ev := range b.Events {
			if ev.Type == mvccpb.Event_DELETE {
				return true, nil
			}
			if err := o.emit(ev.Kv, b.Rev); err != nil {
				return true, err
			}
		}
		return false, nil
	})
}

// awaitCandidate waits for the first candidate after a revision without any, and follows it as the leader.
func (o *observer) awaitCandidate(ctx context.Context, prefix string, rev int64) error {
	var leader *mvccpb.KeyValue
	candidates := mvcc.WatchOptions{Key: []byte(prefix), End: keys.PrefixEnd([]byte(prefix)), Start: rev + 1, NoDelete: true}
	err := o.watch(ctx, candidates, func(b *mvcc.WatchBatch) (bool, error) {
		if len(b.Events) > 0 {
			leader = b.Events[0].Kv
		}
		return leader != nil, nil
	})
	if err != nil || leader == nil {
		return err
	}
	return o.followLeader(ctx, leader, leader.ModRevision)
}

// watch passes a watcher's batches to see, until see reports that it is done or a compaction overtakes the watcher.
func (o *observer) watch(ctx context.Context, opts mvcc.WatchOptions, see func(*mvcc.WatchBatch) (enough bool, err error)) error {
	o.watchers.Add(only, opts)
	defer o.watchers.Remove(only)
	for {
		b, ok, err := o.watchers.Poll()
		if err == nil {
			err = o.access.Check(ctx)
		}
		switch {
		case err != nil:
			return err
		case ok && b.CompactRev != 0:
			return nil
		case ok:
			if enough, err := see(&b); enough || err != nil {
				return err
			}
			continue
		}
		if err := o.await(ctx); err != nil {
			return err
		}
	}
}

// await returns when there may be something to see, or idle is to be called again.
func (o *observer) await(ctx context.Context) error {
	pause := ctx
	if o.idle != nil {
		next, err := o.idle(ctx)
		if err != nil {
			return err
		}
		var cancel context.CancelFunc
		pause, cancel = context.WithTimeout(ctx, next)
		defer cancel()
	}
	select {
	case <-o.watchers.Ready():
	case <-o.access.Changed():
	case <-pause.Done():
	}
	return ctx.Err()
}

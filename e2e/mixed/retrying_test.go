//go:build integration

package mixed

import (
	"context"
	"errors"
	"math/rand/v2"
	"strings"
	"time"

	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc"

	"github.com/latchkey-db/latchkey/e2e/faults"
)

// contend is etcd's Lock or Campaign. Lock ignores the value.
type contend func(ctx context.Context, conn *grpc.ClientConn, name string, lease int64, value string) error

func callLock(ctx context.Context, conn *grpc.ClientConn, name string, lease int64, _ string) error {
	_, err := v3lockpb.NewLockClient(conn).Lock(ctx, &v3lockpb.LockRequest{Name: []byte(name), Lease: lease})
	return err
}

func callCampaign(ctx context.Context, conn *grpc.ClientConn, name string, lease int64, value string) error {
	_, err := v3electionpb.NewElectionClient(conn).Campaign(ctx, &v3electionpb.CampaignRequest{Name: []byte(name), Lease: lease, Value: []byte(value)})
	return err
}

// retrying calls one node, repeats the call at another, and abandons the first call at a random time.
type retrying struct {
	*lockCall
	call contend
	// other is the node of the abandoned call.
	other string
	rnd   *rand.Rand
	used  bool
}

func openRetrying(call contend) func(context.Context, *env, []string) (party, error) {
	return func(ctx context.Context, e *env, nodes []string) (party, error) {
		base, err := openLockCall(ctx, e, nodes)
		if err != nil {
			return nil, err
		}
		return &retrying{lockCall: base.(*lockCall), call: call, other: nodes[len(nodes)-1], rnd: e.random()}, nil
	}
}

func (p *retrying) acquire(ctx context.Context, lock string, _ mode) (grant, error) {
	if p.used {
		return nil, errUsed
	}
	p.used = true
	other, err := faults.Dial(p.other)
	if err != nil {
		return nil, err
	}
	upTo := func(d time.Duration) time.Duration { return time.Duration(p.rnd.Int64N(int64(d))) }
	abandoned, hangUp := context.WithTimeout(context.WithoutCancel(ctx), upTo(200*time.Millisecond))
	p.e.running.Go(func() {
		defer hangUp()
		_ = p.call(abandoned, other.ActiveConnection(), lock, int64(p.id), p.other) // its outcome must not matter
		_ = other.Close()
	})
	call := func() error { return p.call(ctx, p.c.ActiveConnection(), lock, int64(p.id), p.c.Endpoints()[0]) }
	if err := errors.Join(pause(ctx, upTo(50*time.Millisecond)), p.e.retry(ctx, call)); err != nil {
		return nil, err
	}
	at, key := time.Now(), p.keyOf(lock)
	token, err := p.tokenOf(ctx, key)
	if err != nil {
		return nil, err
	}
	return &leasedGrant{p.etcdLease, token, at, func(ctx context.Context) error {
		<-abandoned.Done()
		if now, err := p.tokenOf(ctx, key); err == nil && now != token {
			p.gone("had " + lock)
		}
		_, err := v3lockpb.NewLockClient(p.c.ActiveConnection()).Unlock(ctx, &v3lockpb.UnlockRequest{Key: []byte(key)})
		return err
	}}, nil
}

// refusedLeaders counts the repeated calls of holders that a quota refused.
const refusedLeaders = "holders: repeated call over a quota"

// repeat makes the holder's call again, with a value of the given size. The holder must keep its queue
// entry whatever the outcome, and a refused value must not be stored.
func (p *retrying) repeat(ctx context.Context, lock string, token int64, size int) {
	ctx, cancel := context.WithTimeout(ctx, ttl/2)
	defer cancel()
	value := strings.Repeat("v", size)
	refusal := p.call(ctx, p.c.ActiveConnection(), lock, int64(p.id), value)
	refused := p.e.refused(refusal)
	if refused && reasonOf(refusal) != overBudget {
		p.e.pressure.add(refusedLeaders, 1)
	}
	switch resp, err := p.c.Get(ctx, p.keyOf(lock)); {
	case err != nil: // the observers check the queue too
	case len(resp.Kvs) == 0 || resp.Kvs[0].CreateRevision != token:
		p.gone("repeated its call for " + lock)
	case refused && string(resp.Kvs[0].Value) == value:
		p.e.history.wrong("%s has the value of a call that failed with %v", p.keyOf(lock), refusal)
	}
}

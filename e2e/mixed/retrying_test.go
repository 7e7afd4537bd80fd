//go:build integration

package mixed

import (
	"context"
	"errors"
	"math/rand/v2"
	"strconv"
	"time"

	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc"

	"github.com/latchkey-db/latchkey/e2e/faults"
)

// contend is etcd's Lock or Campaign.
type contend func(ctx context.Context, conn *grpc.ClientConn, name string, lease int64) error

func callLock(ctx context.Context, conn *grpc.ClientConn, name string, lease int64) error {
	_, err := v3lockpb.NewLockClient(conn).Lock(ctx, &v3lockpb.LockRequest{Name: []byte(name), Lease: lease})
	return err
}

func callCampaign(ctx context.Context, conn *grpc.ClientConn, name string, lease int64) error {
	_, err := v3electionpb.NewElectionClient(conn).Campaign(ctx, &v3electionpb.CampaignRequest{Name: []byte(name), Lease: lease, Value: []byte(conn.Target())})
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
		_ = p.call(abandoned, other.ActiveConnection(), lock, int64(p.id)) // its outcome must not matter
		_ = other.Close()
	})
	if err := errors.Join(pause(ctx, upTo(50*time.Millisecond)), p.call(ctx, p.c.ActiveConnection(), lock, int64(p.id))); err != nil {
		return nil, err
	}
	at, key := time.Now(), lock+"/"+strconv.FormatInt(int64(p.id), 16)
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

//go:build integration

package mixed

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/e2e/faults"
)

// attempt sends one acquire to the node with an index. All attempts of a request are identical.
type attempt func(ctx context.Context, node int) (grant, error)

// impatient is a party that sends each request several times. It hangs up and retries, hedges at other
// nodes, and sends duplicates after the grant. None of that may end the grant.
type impatient struct {
	party
	e   *env
	rnd *rand.Rand
	// request prepares the attempts of one acquire.
	request func(ctx context.Context, lock string, m mode) attempt
	// conns are the party's additional connections.
	conns []*clientv3.Client
	used  bool
}

// errUsed retires a party after one request. A late duplicate counts as a new acquire, which the next
// request of the same client would join.
var errUsed = errors.New("the party has made its request")

func openImpatientHTTP(ctx context.Context, e *env, nodes []string) (party, error) {
	base, err := openHTTP(ctx, e, nodes)
	if err != nil {
		return nil, err
	}
	p := base.(*httpParty)
	return &impatient{party: p, e: e, rnd: e.random(), request: func(ctx context.Context, lock string, m mode) attempt {
		request := p.request(ctx, lock, m)
		return func(ctx context.Context, node int) (grant, error) {
			return p.granted(lock, func(answer any) error { return p.post(ctx, nodes[node], "acquire", request, answer) })
		}
	}}, nil
}

func openImpatientGRPC(ctx context.Context, e *env, nodes []string) (party, error) {
	base, err := openGRPC(ctx, e, nodes)
	if err != nil {
		return nil, err
	}
	session, p := base.(*grpcParty), &impatient{party: base, e: e, rnd: e.random()}
	for _, node := range nodes {
		c, err := faults.Dial(node)
		if err != nil {
			p.die()
			return nil, err
		}
		c.ActiveConnection().Connect()
		p.conns = append(p.conns, c)
	}
	p.request = func(ctx context.Context, lock string, m mode) attempt {
		request := session.request(ctx, lock, m)
		return func(ctx context.Context, node int) (grant, error) {
			resp, err := latchkeyv1.NewLocksClient(p.conns[node].ActiveConnection()).Acquire(ctx, request)
			if !resp.GetAcquired() {
				return nil, errors.Join(errNotGranted, err)
			}
			return &grpcGrant{session, lock, resp.Grants[0].FencingToken, time.Now()}, nil
		}
	}
	return p, nil
}

func (p *impatient) acquire(ctx context.Context, lock string, m mode) (grant, error) {
	if p.used {
		return nil, errUsed
	}
	p.used = true
	send, grants, node := p.request(ctx, lock, m), make(chan grant, 1), p.rnd.IntN(len(p.e.nodes))
	var attempts sync.WaitGroup
	start := func(ctx context.Context, hangUpAfter time.Duration) {
		node = (node + 1) % len(p.e.nodes)
		at := node
		attempts.Go(func() {
			ctx, hangUp := context.WithTimeout(ctx, hangUpAfter)
			defer hangUp()
			if g, err := send(ctx, at); err == nil {
				select {
				case grants <- g:
				default:
				}
			}
		})
	}
	// A moment is about as long as a write, on an idle or a busy machine.
	moment := func() time.Duration { return time.Duration(p.rnd.Int64N(int64(time.Millisecond) << p.rnd.IntN(6))) }
	hedges, hangUp := context.WithCancel(ctx)
	defer attempts.Wait()
	defer hangUp()
	start(hedges, moment())
	for i := 0; ; i++ {
		select {
		case <-time.After([]time.Duration{moment(), moment(), ttl / 2}[i%3]):
			start(hedges, []time.Duration{moment(), ttl, patience}[p.rnd.IntN(3)])
		case <-ctx.Done():
			return nil, ctx.Err() // the outcome is unknown; an entry that remains ends with its lease
		case g := <-grants:
			for range p.e.nodes {
				start(ctx, moment())
			}
			return g, nil
		}
	}
}

func (p *impatient) die() {
	p.party.die()
	for _, c := range p.conns {
		_ = c.Close() // it may be closed already
	}
}

func (p *impatient) leave(ctx context.Context) error {
	defer p.die()
	return p.party.leave(ctx)
}

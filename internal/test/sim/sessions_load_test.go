package sim

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/mvcc"
)

// sessionClients is the number of a workload's clients with long-lived leases.
const sessionClients = 4

// sessionClient keeps one lease alive after another, so that registrations become idle, are dropped and return.
func (w *workload) sessionClient(id int) {
	rnd := rand.New(rand.NewPCG(w.c.options.seed, uint64(9000+id)))
	for ; !w.stopped(); time.Sleep(10 * time.Millisecond) {
		if p := w.c.any(rnd); p != nil {
			w.oneSession(rnd, p)
		}
	}
}

func (w *workload) oneSession(rnd *rand.Rand, p *process) {
	l := &leaseLife{id: 1 + rnd.Int64N(1<<62), ttl: 2}
	w.mu.Lock()
	w.leases[l.id] = l
	w.mu.Unlock()
	if w.do(p, &pb.LeaseGrantRequest{ID: l.id, TTL: l.ttl}).outcome != answered {
		return
	}
	for i, steps := 0, 5+rnd.IntN(20); i < steps && !w.stopped(); i++ {
		time.Sleep(time.Duration(rnd.IntN(800)) * time.Millisecond)
		if p = w.c.any(rnd); p == nil {
			return
		}
		w.do(p, &pb.LeaseKeepAliveRequest{ID: l.id})
		name := fmt.Sprintf("ls%x.%d", l.id, i)
		put := &pb.PutRequest{Key: []byte(w.directory(rnd) + name), Value: []byte(name), Lease: l.id}
		switch n := rnd.IntN(8); {
		case n < 4: // registers the shard without attaching a key
			plain := &pb.PutRequest{Key: put.Key, Value: put.Value}
			w.do(p, &pb.TxnRequest{Success: []*pb.RequestOp{wrapPut(plain)}, Failure: []*pb.RequestOp{wrapPut(put)}})
		case errors.Is(w.do(p, put).err, mvcc.ErrLeaseNotFound):
			return
		case n < 7:
			w.do(p, &pb.PutRequest{Key: put.Key, Value: []byte(name + " detached")})
		}
	}
	if w.do(p, &pb.LeaseRevokeRequest{ID: l.id}).outcome == answered {
		w.gone(rnd, l)
	}
}

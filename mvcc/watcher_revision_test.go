package mvcc

import (
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// oneEventPacer admits a live event only while nothing is queued.
type oneEventPacer struct {
	manualPacer
	admitted, rejected int
}

func (p *oneEventPacer) Admit(int) bool {
	if p.bytes > 0 {
		p.rejected++
		return false
	}
	p.admitted++
	return true
}

// A watcher that runs out of memory within a revision reads all of it from history. It must drop the part that it has queued.
func TestPartlyQueuedRevisionArrivesOnce(t *testing.T) {
	e := memEnv(t)
	g, p := e.s.NewGroup(), new(oneEventPacer)
	defer g.Close()
	g.Pace(p, nil)
	g.Add(1, WatchOptions{Key: []byte("a"), End: []byte("c")})
	if _, err := e.txn(&pb.TxnRequest{Success: []*pb.RequestOp{opPut("a", "1"), opPut("b", "1")}}); err != nil {
		t.Fatal(err)
	}
	if p.admitted != 1 || p.rejected != 1 {
		t.Fatalf("%d events were admitted and %d rejected, want one each", p.admitted, p.rejected)
	}
	var batches []string
	for {
		b, ok, err := g.Poll()
		if err != nil {
			t.Fatal(err)
		}
		if ok {
			var batch []byte
			for _, ev := range b.Events {
				batch = append(batch, ev.Kv.Key...)
			}
			batches = append(batches, string(batch))
		} else if !p.step() {
			break
		}
	}
	if !slices.Equal(batches, []string{"ab"}) {
		t.Errorf("got the batches %q, want one with a and b", batches)
	}
}

package lock

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/router"
)

// fillMemory gives the service a budget for queues, of which the server has used its whole share.
func (e *env) fillMemory(limit int64) (release func()) {
	e.memory = budget.New(budget.Config{Limit: limit})
	g, _ := e.memory.TryAcquire(context.Background(), limit*3/4)
	return g.Release
}

func TestQueuesWorkWithoutMemory(t *testing.T) {
	runBoth(t, func(e *env) {
		defer e.fillMemory(4 << 20)()
		before := e.memory.Usage().Used
		grants := e.takeShared(longQueue/4, 0)
		waiter := e.acquire(ask("b"))
		for _, g := range grants {
			_, err := e.Renew(e.ctx(), "l", "", g.Token, 0)
			check(e.t, err)
		}
		if used := e.memory.Usage().Used; used != before {
			e.t.Errorf("the tracker has taken %d bytes beyond its share", used-before)
		}
		for _, g := range grants {
			e.release(g)
		}
		e.granted(waiter)
	})
}

func TestQueryWithRoomRestoresTheEntries(t *testing.T) {
	runBoth(t, func(e *env) {
		release := e.fillMemory(4 << 20)
		grants := e.takeShared(longQueue/4, 0)
		e.keysRead.Store(0)
		for _, g := range grants {
			_, err := e.Renew(budget.WithClient(e.ctx(), budget.Client{Conn: "holder"}), "l", "", g.Token, 0)
			check(e.t, err)
		}
		e.readsAtMost(1, "renewals")
		if release(); e.memory.Usage().Used == 0 {
			e.t.Error("the entries are not charged")
		}
		if time.Sleep(idleTime + time.Second); e.memory.Usage().Used != 0 {
			e.t.Errorf("left over: %+v", e.memory.Usage())
		}
	})
}

func TestWaiterOutlastsRefusedReads(t *testing.T) {
	run(t, whole, func(e *env) {
		held, waiter := e.take(ask("a")), e.acquire(ask("b"))
		e.peekRefusals.Store(3)
		tr := e.tracked[queueID{prefix: "l/"}]
		tr.restoring.Store(true)
		tr.signal()
		time.Sleep(refusedPause)
		e.release(held)
		e.waits(waiter)
		time.Sleep(3 * refusedPause)
		e.granted(waiter)
	})
}

func TestFirstWaiterOfAnOversizedQueueIsRefused(t *testing.T) {
	run(t, whole, func(e *env) {
		e.take(ask("a"))
		e.peekRefusals.Store(1)
		e.refused(e.acquire(ask("b")), budget.ErrTooLarge)
		if waiters := e.queue().Waiters(); len(waiters) > 0 {
			e.t.Errorf("the refused call left %+v", waiters)
		}
	})
}

func TestListIsRefusedWithoutMemory(t *testing.T) {
	run(t, whole, func(e *env) {
		e.takeShared(longQueue, time.Minute)
		release := e.fillMemory(1 << 20)
		if _, err := e.List(e.ctx(), &ListRequest{Limit: 1}); !errors.Is(err, budget.ErrExhausted) {
			e.t.Errorf("without room: %v", err)
		}
		release()
		if _, err := e.List(e.ctx(), &ListRequest{Limit: 1}); err != nil || e.memory.Usage().Used != 0 {
			e.t.Errorf("with room: %v, %+v", err, e.memory.Usage())
		}
	})
}

// oversized is a store whose queues are too large for one read.
type oversized struct{ Keyspace }

func (s oversized) Read(ctx context.Context, q router.Query) (*pb.RangeResponse, error) {
	if q.Filter == router.Queue && !q.Consistency.Internal() {
		return nil, budget.ErrTooLarge
	}
	return s.Keyspace.Read(ctx, q)
}

func TestHolderOfAnOversizedQueueRenews(t *testing.T) {
	runBoth(t, func(e *env) {
		held, waiter := e.take(ask("a")), e.acquire(ask("b"))
		e.take(&Request{Name: "l/nested", TTL: time.Minute})
		waiting := e.queue().Waiters()[0].Token
		e.store = oversized{e.store}
		urgent := budget.WithUrgent(e.ctx())
		if _, err := e.Renew(urgent, "l", "b", waiting, 0); !errors.Is(err, ErrNotHolder) {
			e.t.Errorf("renewal of the waiter: %v", err)
		}
		_, err := e.Renew(urgent, "l", "a", held.Token, 0)
		check(e.t, err)
		check(e.t, e.ForceRelease(urgent, "l", held.Token, ""))
		e.granted(waiter)
	})
}

// measuredEntries notes the size of the largest read of a list.
type measuredEntries struct {
	Keyspace

	largest int
}

func (m *measuredEntries) Read(ctx context.Context, q router.Query) (*pb.RangeResponse, error) {
	resp, err := m.Keyspace.Read(ctx, q)
	m.largest = max(m.largest, proto.Size(resp))
	return resp, err
}

func TestListReadsLargeEntriesInSmallChunks(t *testing.T) {
	run(t, whole, func(e *env) {
		const locks = 900
		for i := range locks {
			e.take(&Request{Name: fmt.Sprint("n", i), TTL: time.Hour, Metadata: strings.Repeat("m", 4000)})
		}
		reads := &measuredEntries{Keyspace: e.store}
		e.store = reads
		page, err := e.List(e.ctx(), &ListRequest{Prefix: "n", Holder: "m", Order: ByWaiters, Limit: 1})
		check(e.t, err)
		if len(page.Locks) != 1 || reads.largest > 3<<19 {
			e.t.Errorf("%d locks on the page, after a read of %d bytes", len(page.Locks), reads.largest)
		}
	})
}

package delivery

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
)

func open(t *testing.T, n *Node, client string, conn Conn) *Stream {
	t.Helper()
	s := n.NewStream(budget.WithClient(t.Context(), budget.Client{Conn: client}), conn)
	t.Cleanup(s.Close)
	return s
}

func TestQueuesAreBoundedAndFair(t *testing.T) {
	n := NewNode(budget.NewSet(budget.Limits{Events: 128 << 20}))
	reader := open(t, n, "reader", nil)
	var unread []*Stream
	for range 100 {
		unread = append(unread, open(t, n, "careless", nil))
	}
	for _, s := range unread {
		for s.Admit(1 << 10) {
			s.Charge(1<<10, 1<<10)
		}
	}
	if u := n.queueUsage(); u.Used > u.Limit || u.Heaviest[0].Client.Conn != "careless" || !reader.Admit(8<<20) {
		t.Errorf("usage %+v, room for the reader: %v", u, reader.Admit(8<<20))
	}
}

func TestStepsAreBoundedAndEndWithTheirStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := NewNode(budget.NewSet(budget.Limits{CPU: 2}))
		var started atomic.Int64
		ctx, hangUp := context.WithCancel(t.Context())
		finish := make(chan struct{})
		for i := range 50 {
			s := n.NewStream(budget.WithClient(ctx, budget.Client{Conn: fmt.Sprint(i)}), nil)
			defer s.Close()
			s.Schedule(func(bool) (int, bool) {
				started.Add(1)
				<-finish
				return 1, true
			})
		}
		synctest.Wait()
		hangUp()
		close(finish)
		synctest.Wait()
		if used := n.events.Usage().Used; started.Load() != 2 || used != 0 {
			t.Errorf("%d steps ran, and %d bytes are left", started.Load(), used)
		}
	})
}

func TestLargeRevisionsDelayOnlyEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const slices, slice = 100, time.Second
		n := NewNode(budget.NewSet(budget.Limits{CPU: 1}))
		var large, finished atomic.Int64
		for i := range 3 {
			s := open(t, n, fmt.Sprint("replay", i), nil)
			s.Schedule(func(bool) (int, bool) {
				for read := 1; read <= slices && s.Yield(read*batchBytes, func() bool { return true }); read++ {
					if read == largeBytes/batchBytes+1 && large.Add(1) > 1 {
						t.Error("two steps read a large revision at once")
					}
					time.Sleep(slice)
				}
				large.Add(-1)
				finished.Add(1)
				return 0, true
			})
		}
		time.Sleep(slices / 2 * slice)
		began, stepped := time.Now(), make(chan struct{})
		open(t, n, "reader", nil).Schedule(func(bool) (int, bool) {
			close(stepped)
			return 0, true
		})
		<-stepped
		if waited := time.Since(began); waited > slice {
			t.Errorf("a small step waited for %v", waited)
		}
		time.Sleep(3 * slices * slice)
		if used := n.history.Usage().Used + n.large.Usage().Used; finished.Load() != 3 || used != 0 {
			t.Errorf("%d steps finished, and %d grants are left", finished.Load(), used)
		}
	})
}

func TestRemovingAWatcherEndsItsWaitForALargeRevision(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := NewNode(budget.NewSet(budget.Limits{CPU: 1}))
		other, _ := n.large.TryAcquire(t.Context(), 1)
		defer other.Release()
		var removed, ended atomic.Bool
		s := open(t, n, "replay", nil)
		s.Schedule(func(bool) (int, bool) {
			ended.Store(!s.Yield(largeBytes+1, func() bool { return !removed.Load() }))
			return 0, true
		})
		for _, remove := range []bool{false, true} {
			synctest.Wait()
			removed.Store(remove)
			s.Recheck()
			synctest.Wait()
			if ended.Load() != remove {
				t.Errorf("removed %v, but ended %v", remove, ended.Load())
			}
		}
	})
}

// slowConn writes rate bytes between two checks.
type slowConn struct {
	rate, written int64
	drop          context.CancelFunc
	encoding      bool
}

func (c *slowConn) Written() int64 {
	c.written += c.rate
	return c.written
}

func (c *slowConn) Encoding() bool { return c.encoding }

func (c *slowConn) Drop() { c.drop() }

func TestOnlyAStalledStreamThatBlocksOthersIsDropped(t *testing.T) {
	for conn, ticks := range map[*slowConn]int{{}: stallTicks, {rate: minProgress}: maxSendTicks, {encoding: true}: maxSendTicks} {
		synctest.Test(t, func(t *testing.T) {
			n := NewNode(budget.NewSet(budget.Limits{Events: 1 << 20}))
			connected, drop := context.WithCancel(t.Context())
			defer drop()
			conn.drop = drop
			slow, reader := open(t, n, "slow", conn), open(t, n, "reader", nil)
			go slow.Send(1<<20, func() error {
				<-connected.Done()
				return nil
			})
			time.Sleep(time.Hour)
			began, stepped, sent := time.Now(), make(chan bool), func() error { return nil }
			reader.Schedule(func(small bool) (int, bool) {
				stepped <- small
				return 0, true
			})
			if err := reader.Send(SmallBytes, sent); err != nil || !<-stepped || time.Since(began) > 0 || connected.Err() != nil {
				t.Fatalf("small events waited for %v: %v, %v", time.Since(began), err, connected.Err())
			}
			if err := reader.Send(1<<20, sent); err != nil || time.Since(began) != time.Duration(ticks+1)*stallTick {
				t.Errorf("a large message waited for %v: %v", time.Since(began), err)
			}
		})
	}
}

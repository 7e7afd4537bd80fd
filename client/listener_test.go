package client

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

func TestListenerSeesEachEndOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake(t)
		var got []string
		f.c.SetListener(func(e Event) { got = append(got, fmt.Sprintf("%s %s %v %v", e.Kind, e.Name, e.Duration, e.Err != nil)) })
		taken := f.hold(t, "a")
		(<-f.monitors).deleted()
		synctest.Wait()
		check(t, taken.Release(t.Context()))
		g := f.hold(t, "b")
		_, _ = f.TryAcquire(t.Context(), "b")
		time.Sleep(time.Second)
		check(t, errors.Join(g.Release(t.Context()), g.Release(t.Context())))
		g = f.hold(t, "c")
		check(t, f.c.Close(t.Context()))
		time.Sleep(time.Second)
		check(t, g.Release(t.Context()))
		synctest.Wait()
		want := []string{
			"acquired a 0s false", "lost a 10ms true", "acquired b 0s false", "acquire_failed b 0s true", "released b 1s false",
			"acquired c 0s false", "released c 1s false",
		}
		if !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

func TestListenerSeesExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, events := newFake(t), make(chan Event, 10)
		f.c.SetListener(func(e Event) { events <- e })
		f.hold(t, "a")
		<-events
		f.suspend()
		if e := <-events; e.Kind != EventLost || !errors.Is(e.Err, ErrExpired) {
			t.Errorf("got %+v", e)
		}
	})
}

func TestListenerQueueIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		resume, received, dropped := make(chan struct{}), 0, 0
		l := &listener{listen: func(e Event) { <-resume; received, dropped = received+1, dropped+e.Dropped }}
		for range maxEvents + 3 {
			l.emit(Event{})
		}
		l.flush() // gives up
		close(resume)
		l.flush()
		l.emit(Event{})
		if l.flush(); received != maxEvents+1 || dropped != 3 {
			t.Errorf("%d events were received and %d dropped", received, dropped)
		}
	})
}

// e2e/contract covers the failover of a lock stream.
func TestListenerSeesFailoverOfKeepAlive(t *testing.T) {
	t.Parallel()
	node := startCluster(t, 1)[0]
	c := New(dial(t, clientv3.Config{}, node).Client)
	c.plain.Store(true)
	var left atomic.Bool
	c.SetListener(func(e Event) { left.CompareAndSwap(false, e.Kind == EventFailover && e.Endpoint == node.addr) })
	open(t, c, 8*time.Second, "")
	before := c.conns.progress.Load()
	eventually(t, "a renewal", func() bool { return c.conns.progress.Load() > before })
	node.proxy.Reset()
	eventually(t, "a failover", left.Load)
}

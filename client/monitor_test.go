package client

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// Detecting a silent stream takes most of the time within which a holder must notice a force-release.
func TestHolderReadsAtOnceWhenItsStreamFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake(t)
		g := f.hold(t, "a")
		<-f.monitors
		f.streamFrozen.Store(true) // no new stream opens, and a read finds no key
		time.Sleep(5 * time.Second)
		wantError(t, g.Lost(), ErrTaken)
	})
}

// silentWatcher replaces clientv3's, which keeps fake time from advancing.
type silentWatcher struct{ clientv3.Watcher }

func (silentWatcher) Watch(ctx context.Context, _ string, _ ...clientv3.OpOption) clientv3.WatchChan {
	responses := make(chan clientv3.WatchResponse)
	context.AfterFunc(ctx, func() { close(responses) })
	return responses
}

func TestHolderDoesNotWaitLongForAStream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake(t)
		f.c.etcd.Watcher = silentWatcher{f.c.etcd.Watcher}
		for range 2 { // the next probe is then eight seconds away
			began := time.Now()
			time.Sleep(2 * time.Second)
			f.c.conns.pacer.Observe(began)
		}
		f.streamFrozen.Store(true)
		began := time.Now()
		if !f.c.awaitDeleted(t.Context(), "a/ab", place{7, 7}) || time.Since(began) > 5*time.Second {
			t.Errorf("the deletion was found after %v", time.Since(began))
		}
	})
}

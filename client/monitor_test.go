package client

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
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

func TestDeletionAfterAPauseIsAnExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake(t)
		g := f.hold(t, "a")
		monitor := <-f.monitors
		f.suspend()
		monitor.deleted()
		synctest.Wait()
		wantError(t, g.Lost(), ErrExpired)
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
		if wantError(t, f.awaitDeleted(t.Context(), "a/ab", place{7, 7}), ErrTaken); time.Since(began) > 5*time.Second {
			t.Errorf("the deletion was found after %v", time.Since(began))
		}
	})
}

// refusingKV has every key with the token of fakeGrant, unless it refuses the read.
type refusingKV struct {
	clientv3.KV

	refuses atomic.Bool
	refusal error
}

func (kv *refusingKV) Get(context.Context, string, ...clientv3.OpOption) (*clientv3.GetResponse, error) {
	if kv.refuses.Load() {
		return nil, kv.refusal
	}
	return &clientv3.GetResponse{Kvs: []*mvccpb.KeyValue{{CreateRevision: 7}}}, nil
}

func TestHolderGivesUpAfterATTLOfRefusals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, kv := newFake(t), &refusingKV{refusal: rpctypes.ErrPermissionDenied}
		f.c.etcd.KV, f.c.etcd.Watcher = kv, silentWatcher{f.c.etcd.Watcher}
		f.c.literal.Store(new(true))
		g := f.hold(t, "a")
		for _, refuses := range []bool{true, false, true} {
			kv.refuses.Store(refuses)
			time.Sleep(fakeTTL - time.Second)
			check(t, g.Lost())
		}
		time.Sleep(5 * time.Second)
		wantError(t, g.Lost(), ErrExpired)
		check(t, f.Context().Err())
		if f.sweeps("a") {
			t.Error("the client deletes the key although the holder may still be working")
		}
	})
}

func TestHolderOutlastsFailedLogins(t *testing.T) {
	for _, refusal := range []error{rpctypes.ErrAuthFailed, rpctypes.ErrInvalidAuthToken} {
		synctest.Test(t, func(t *testing.T) {
			f, kv := newFake(t), &refusingKV{refusal: refusal}
			f.c.etcd.KV, f.c.etcd.Watcher = kv, silentWatcher{f.c.etcd.Watcher}
			f.c.literal.Store(new(true))
			g := f.hold(t, "a")
			kv.refuses.Store(true)
			time.Sleep(2 * fakeTTL)
			check(t, g.Lost())
		})
	}
}

//go:build integration

package server

import (
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// The earlier of two calls of a lease rewrites the entry when its turn comes.
func TestAWaitingLockIsGrantedOverTheWriteRate(t *testing.T) {
	t.Parallel()
	a := shardAdmin{harness.Serve(t), t}
	ctx, locks := a.Bound(), v3lockpb.NewLockClient(a.Conn)
	held, err := locks.Lock(ctx, &v3lockpb.LockRequest{Name: []byte("r/lock"), Lease: a.Grant(1, 600)})
	harness.Must(t, held, err)
	lease, results := a.Grant(2, 600), make(chan error, 2)
	writes := a.C.Watch(ctx, "r/lock/2", clientv3.WithRev(held.Header.Revision))
	for range cap(results) {
		go func() {
			_, err := locks.Lock(ctx, &v3lockpb.LockRequest{Name: []byte("r/lock"), Lease: lease})
			results <- err
		}()
		<-writes
	}

	exceedWriteRate(t, a)
	_, err = locks.Unlock(ctx, &v3lockpb.UnlockRequest{Key: held.Key})
	harness.Must(t, 0, err)
	for range cap(results) {
		if err := <-results; err != nil {
			t.Errorf("a waiting call: %v", err)
		}
	}
}

//go:build integration

package server

import (
	"fmt"
	"testing"

	"go.etcd.io/etcd/client/v3/concurrency"
	"golang.org/x/sync/errgroup"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

func TestMutexOutlastsTheQuota(t *testing.T) {
	t.Parallel()
	const quota, workers, cycles = 1 << 20, 16, 200 // with long names, the history is six times the quota
	s := harness.Serve(t, fmt.Sprint("--quota-backend-bytes=", quota))
	session, err := concurrency.NewSession(s.C, concurrency.WithTTL(600))
	succeed(t, err)
	defer session.Close()
	var group errgroup.Group
	for worker := range workers {
		mutex, ctx := concurrency.NewMutex(session, fmt.Sprintf("%01000d", worker)), s.Bound()
		group.Go(func() error {
			for range cycles {
				if err := mutex.Lock(ctx); err != nil {
					return err
				}
				if err := mutex.Unlock(ctx); err != nil {
					return err
				}
			}
			return nil
		})
	}
	succeed(t, group.Wait())
}

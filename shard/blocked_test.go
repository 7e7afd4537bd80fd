package shard

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/latchkey-db/latchkey/internal/raft"
)

// Commands that wait for key locks are bounded by their size, long before their number. Releases have a reserve.
func TestBlockedCommandsAreBoundedByBytes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDataCluster(t, 1)
		defer c.close()
		nd, _ := c.leader(0)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		never, results := func() bool { return false }, make(chan error, 3)
		for range cap(results) {
			go func() { results <- nd.data.awaitFree(ctx, &access{bytes: maxBlockedBytes / 2}, never, never) }()
		}
		synctest.Wait()
		if len(results) != 1 || !errors.Is(<-results, raft.ErrTooManyRequests) {
			t.Error("the third command was not rejected")
		}
		go func() { results <- nd.data.awaitFree(ctx, &access{bytes: 100, urgent: true}, never, never) }()
		synctest.Wait()
		if len(results) > 0 {
			t.Errorf("a release found no room: %v", <-results)
		}
		cancel()
		synctest.Wait()
		if left := nd.data.blockedBytes.Load(); left != 0 {
			t.Errorf("%d bytes are still counted", left)
		}
	})
}

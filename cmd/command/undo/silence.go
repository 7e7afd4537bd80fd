package undo

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/base/timing"
)

// maxSilentTimeouts bounds the silence of a stream while the cluster serves reads.
const maxSilentTimeouts = 64

// supervisor tells a slow stream from a failed cluster, with a cheap read after each silent timeout. The server sends
// nothing while it skips other events or deleted keys, or collects a large revision. A restart would only repeat that work.
type supervisor struct {
	// heard is set by the stream's reader after each response.
	heard atomic.Bool
	// stop ends the supervision, and returns the failure for which the stream was canceled, if any.
	stop func() error
}

// supervise calls cancelStream if a stream that reads a range has failed in silence.
func (s *Store) supervise(ctx context.Context, key, end []byte, cancelStream func()) *supervisor {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	var failed error
	v := &supervisor{stop: func() error {
		cancel()
		wg.Wait()
		return failed
	}}
	wg.Go(func() {
		if err := v.awaitFailure(ctx, s, &pb.RangeRequest{Key: key, RangeEnd: end, CountOnly: true}); ctx.Err() == nil {
			failed = err
			cancelStream()
		}
	})
	return v
}

func (v *supervisor) awaitFailure(ctx context.Context, s *Store, probe *pb.RangeRequest) error {
	for silent := 0; silent < maxSilentTimeouts; {
		if !timing.Sleep(ctx, s.timeout) {
			return ctx.Err()
		}
		silent++
		if v.heard.Swap(false) {
			silent = 0
		} else if _, err := s.get(ctx, probe, anySize); err != nil {
			return err
		}
	}
	return fmt.Errorf("the cluster serves reads, but a long read sent nothing for %v; raise --command-timeout", maxSilentTimeouts*s.timeout)
}

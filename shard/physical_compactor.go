package shard

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/mvcc"
)

const (
	// compactionStep bounds the changes that one step of physical compaction examines, and the keys that it keeps in memory, at
	// about 300 bytes each. A saturated node may take tens of milliseconds to resume after a pause, so small steps would
	// fall behind the writers.
	compactionStep = 32768
	// Concurrent physical compactions divide sharedCompactionStep among their steps to bound memory, but each gets at least minCompactionStep.
	sharedCompactionStep = 4 * compactionStep
	minCompactionStep    = compactionStep / 8
	// compactionPause is the delay between steps, which leaves time for requests. It is also the polling interval while readers
	// pin compacted versions.
	compactionPause = 5 * time.Millisecond
)

// runningCompactions counts the physical compactions of this process.
var runningCompactions atomic.Int32

// physicalCompactor runs physical compaction, which deletes compacted versions from disk in steps. Its goroutine runs only
// while there is work.
type physicalCompactor struct {
	store    *mvcc.Store
	observer Observer
	log      *slog.Logger
	host     *raft.Host
	wg       sync.WaitGroup

	// busy is held during a step, and while the store's content is replaced.
	busy sync.Mutex

	mu sync.Mutex
	// The fields below are protected by mu.

	running, closed bool
	// again is set if a compaction was applied since the last physical compaction began.
	again bool
	// failure is the last physical compaction's error. It is nil while a physical compaction runs.
	failure error
	// done is closed, and replaced, when a physical compaction has ended.
	done chan struct{}
	stop chan struct{}
}

func newPhysicalCompactor(store *mvcc.Store, h *raft.Host, o Observer, log *slog.Logger) *physicalCompactor {
	return &physicalCompactor{store: store, observer: o, log: log, host: h, done: make(chan struct{}), stop: make(chan struct{})}
}

// start begins physical compaction in the background, up to the newest compaction revision.
func (s *physicalCompactor) start() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.again = true
	if s.running || s.closed {
		return
	}
	s.running = true
	s.wg.Add(1)
	go s.run()
}

func (s *physicalCompactor) run() {
	defer s.wg.Done()
	for {
		s.mu.Lock()
		if s.closed || !s.again {
			s.running = false
			s.mu.Unlock()
			return
		}
		s.again, s.failure = false, nil
		s.mu.Unlock()
		err := s.compactPhysically()
		s.mu.Lock()
		s.failure = err
		close(s.done)
		s.done = make(chan struct{})
		s.mu.Unlock()
	}
}

// compactPhysically takes steps until nothing is left, the compactor is closed or the disk fails.
func (s *physicalCompactor) compactPhysically() error {
	defer s.host.EndOnPanic("remove compacted versions")
	runningCompactions.Add(1)
	defer runningCompactions.Add(-1)
	pause := time.NewTimer(0)
	defer pause.Stop()
	began, longest := time.Now(), time.Duration(0)
	for {
		select {
		case <-s.stop:
			return raft.ErrStopped
		case <-pause.C:
		}
		s.busy.Lock()
		step := time.Now()
		done, err := s.store.CompactPhysically(min(max(sharedCompactionStep/int(runningCompactions.Load()), minCompactionStep), compactionStep))
		longest = max(longest, time.Since(step))
		s.busy.Unlock()
		if err != nil {
			s.log.Error("physical compaction failed; check the disk that holds the data directory",
				slog.Any("error", err))
			return fmt.Errorf("remove compacted versions: %w", err)
		}
		if done {
			s.observer.PhysicallyCompacted(time.Since(began), longest)
			return nil
		}
		pause.Reset(compactionPause)
	}
}

// pause waits for the current step, and blocks further steps until resume.
func (s *physicalCompactor) pause()  { s.busy.Lock() }
func (s *physicalCompactor) resume() { s.busy.Unlock() }

// await waits until physical compaction has reached rev, or has failed.
func (s *physicalCompactor) await(ctx context.Context, rev int64) error {
	for {
		s.mu.Lock()
		done, failure := s.done, s.failure
		s.mu.Unlock()
		switch {
		case s.store.PhysicalCompactionDone(rev):
			return nil
		case failure != nil:
			return failure
		}
		select {
		case <-done:
		case <-s.stop:
			return raft.ErrStopped
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// close stops the physical compaction.
func (s *physicalCompactor) close() {
	s.mu.Lock()
	s.closed = true
	close(s.stop)
	s.mu.Unlock()
	s.wg.Wait()
}

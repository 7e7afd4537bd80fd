package raft

import (
	"sync"

	"github.com/lni/dragonboat/v4/raftio"
)

// eventQueue collects dragonboat's reports of leader changes. Its callback must not block, which would stall Raft, or
// call dragonboat, which can deadlock.
type eventQueue struct {
	ready chan struct{}

	mu sync.Mutex
	// reports is protected by mu.
	reports []raftio.LeaderInfo
}

var _ raftio.IRaftEventListener = (*eventQueue)(nil)

func newEventQueue() *eventQueue { return &eventQueue{ready: make(chan struct{}, 1)} }

// LeaderUpdated queues one report.
func (q *eventQueue) LeaderUpdated(i raftio.LeaderInfo) {
	q.mu.Lock()
	q.reports = append(q.reports, i)
	q.mu.Unlock()
	select {
	case q.ready <- struct{}{}:
	default:
	}
}

func (q *eventQueue) take() []raftio.LeaderInfo {
	q.mu.Lock()
	defer q.mu.Unlock()
	reports := q.reports
	q.reports = nil
	return reports
}

package api

import (
	"fmt"
	"sync"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
)

// Bounds of one LeaseKeepAlive stream. Its share of the node's budget may lower them.
const (
	// maxKeepAliveWorkers is the number of concurrent renewals that all shards share.
	maxKeepAliveWorkers = 512
	// reservedKeepAliveWorkers is the number that each lane gets even if other lanes occupy the shared ones.
	reservedKeepAliveWorkers = 32
	// minKeepAliveWorkers is the number that each lane gets however small the share is.
	minKeepAliveWorkers = 2
	// maxQueuedLeases is the number of leases that may wait for a worker, at about 40 bytes each. At the
	// bound the stream is not read.
	maxQueuedLeases = 1 << 16
	// maxUnsentRepeats is the number of responses to repeated keepalives that may wait to be sent. At the bound the
	// stream is not read. Repeats that wait for a renewal do not count, because their shard may be down.
	maxUnsentRepeats = 16
	// maxCrossShardLanes bounds the lanes of renewals that need several shards. Further sets of shards share one lane.
	maxCrossShardLanes = 256
)

// renewal is a lease to renew on behalf of one or more keepalives, all of which were read before it starts.
type renewal struct {
	id   int64
	lane *renewalLane
	// requests is the number of keepalives to respond to. It is 0 if they were requeued in another lane.
	requests int
}

// renewalLane holds the renewals that need the same shards. The queue's mutex protects it.
type renewalLane struct {
	// name is the lane's key in renewalQueue.crossShard, or empty for the lane of a single shard.
	name string
	// waiting lists leases, oldest first.
	waiting []int64
	// busy counts the workers of this lane. Invariant: it is positive while waiting is not empty.
	busy int
}

// renewalQueue schedules the keepalives of one stream, so that a shard that does not respond cannot delay the
// leases of another. A lease is queued once and occupies one worker, however often its client repeats the keepalive.
type renewalQueue struct {
	// room, of capacity 1, signals that the queue may no longer be full.
	room chan struct{}
	// share is the stream's share of the keepalive budget. It counts the leases in the maps requests and renewing.
	share *budget.KeepaliveStream
	// repeats counts keepalives of leases that were already pending. Only the caller of add uses it.
	repeats int

	mu sync.Mutex
	// paused is set while the stream waits for room.
	paused bool
	// shards has the lanes of the owning shards, in which all renewals start.
	shards     map[uint64]*renewalLane
	crossShard map[string]*renewalLane
	// requests counts each lease's keepalives that no renewal has taken yet.
	requests map[int64]int
	// renewing holds the leases that have a worker, with the round in which they got it. They are in no lane's list.
	renewing map[int64]int
	// round numbers the periods between checks for stalled renewals, starting at 1.
	round int
	// unsent counts the responses to repeated keepalives that wait to be sent.
	unsent int
	// busy and idle count workers.
	busy, idle int
}

func newRenewalQueue(share *budget.KeepaliveStream) *renewalQueue {
	return &renewalQueue{
		room: make(chan struct{}, 1), shards: make(map[uint64]*renewalLane), crossShard: make(map[string]*renewalLane),
		requests: make(map[int64]int), renewing: make(map[int64]int), round: 1, share: share,
	}
}

func (q *renewalQueue) full() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.paused = len(q.requests) >= maxQueuedLeases || q.unsent >= maxUnsentRepeats || q.share.Full()
	return q.paused
}

// addUnsent adds n to the count of unsent responses to repeated keepalives. It does not wake a stream that has paused at
// maxUnsentRepeats; renewalQueue.next does.
func (q *renewalQueue) addUnsent(n int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.unsent += n
}

// close releases the stream's share of the budget. All workers must have ended.
func (q *renewalQueue) close() {
	for id := range q.renewing {
		q.requests[id]++
	}
	for id := range q.requests {
		q.share.End(id)
	}
	q.share.Wake(q.idle)
}

// add queues a keepalive. If the shard may have another worker, it returns a renewal for the caller to start.
func (q *renewalQueue) add(shardID uint64, id int64) (r renewal, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	s := q.shards[shardID]
	if s == nil {
		s = new(renewalLane)
		q.shards[shardID] = s
	}
	if q.requests[id]++; q.requests[id] == 1 && q.renewing[id] == 0 {
		s.waiting = append(s.waiting, id)
		q.share.Begin(id)
	} else {
		q.repeats++
	}
	if len(s.waiting) == 0 || !q.hasRoom(s) {
		return r, false
	}
	return q.pop(s), true
}

func (q *renewalQueue) hasRoom(s *renewalLane) bool {
	if s.busy < minKeepAliveWorkers {
		return true
	}
	workers := min(q.share.Workers(), maxKeepAliveWorkers)
	return q.busy < workers || s.busy < min(workers, reservedKeepAliveWorkers)
}

// move transfers a running renewal to the lane of the shards that it turns out to need. If that lane may have no more
// workers, the lease is queued there and r.requests becomes 0. Otherwise the old lane loses a worker, and move returns its
// next renewal, if any, for the caller to start.
func (q *renewalQueue) move(r *renewal, shards []uint64) (successor renewal, ok bool) {
	name := fmt.Sprint(shards)
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.crossShard[name] == nil && len(q.crossShard) >= maxCrossShardLanes {
		name = "overflow"
	}
	if q.crossShard[name] == nil {
		q.crossShard[name] = &renewalLane{name: name}
	}
	from, to := r.lane, q.crossShard[name]
	if from == to {
		return successor, false
	}
	if !q.hasRoom(to) {
		delete(q.renewing, r.id)
		q.requests[r.id] += r.requests
		to.waiting, r.requests = append(to.waiting, r.id), 0
		return successor, false
	}
	q.busy++
	to.busy++
	r.lane = to
	return q.vacate(from)
}

// next ends a renewal and returns the next one of its lane, if there is one.
func (q *renewalQueue) next(done renewal) (r renewal, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if done.requests > 0 {
		delete(q.renewing, done.id)
		if q.requests[done.id] > 0 {
			done.lane.waiting = append(done.lane.waiting, done.id)
		} else {
			q.share.End(done.id)
		}
	}
	return q.vacate(done.lane)
}

// vacate passes a worker's slot to the next lease of a lane, or frees it.
func (q *renewalQueue) vacate(s *renewalLane) (r renewal, ok bool) {
	if q.paused {
		select {
		case q.room <- struct{}{}:
		default:
		}
	}
	q.busy--
	s.busy--
	if len(s.waiting) > 0 && q.hasRoom(s) {
		return q.pop(s), true
	}
	if s.busy == 0 {
		delete(q.crossShard, s.name)
	}
	return r, false
}

// stalled reports whether a renewal has been running since the previous call.
func (q *renewalQueue) stalled() (found bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, round := range q.renewing {
		found = found || round < q.round
	}
	q.round++
	return found
}

// pop gives a worker's slot to the oldest lease of a lane.
func (q *renewalQueue) pop(s *renewalLane) renewal {
	q.busy++
	s.busy++
	r := renewal{id: s.waiting[0], lane: s, requests: q.requests[s.waiting[0]]}
	s.waiting = s.waiting[1:]
	delete(q.requests, r.id)
	q.renewing[r.id] = q.round
	return r
}

// rest counts the calling worker as idle. It returns false if there are enough idle workers.
func (q *renewalQueue) rest() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.idle >= maxKeepAliveWorkers || !q.share.Rest() {
		return false
	}
	q.idle++
	return true
}

// claimIdle reserves an idle worker for the caller, if there is one.
func (q *renewalQueue) claimIdle() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.idle == 0 {
		return false
	}
	q.idle--
	q.share.Wake(1)
	return true
}

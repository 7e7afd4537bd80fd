package api

import (
	"fmt"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
)

// Bounds of one LeaseKeepAlive stream. Its share of the node's budget may lower them.
const (
	// maxKeepAliveWorkers is the number of concurrent renewals that all shards share.
	maxKeepAliveWorkers = 512
	// reservedKeepAliveWorkers is the number of workers that a lane may run even if other lanes use all the shared workers.
	reservedKeepAliveWorkers = 32
	// minKeepAliveWorkers is the number of workers that a lane may run however small the stream's share of the budget is.
	minKeepAliveWorkers = 2
	// maxQueuedLeases is the number of leases that may wait for a worker, at about 40 bytes each. At the
	// bound the stream is not read.
	maxQueuedLeases = 1 << 16
	// maxUnsentRepeats bounds the unsent responses to duplicate keepalives of a lease. At the bound, the server stops
	// reading the stream. Duplicates whose renewal has not finished do not count, because their shard may be down.
	maxUnsentRepeats = 16
	// maxCrossShardLanes bounds the lanes for renewals that need several shards. Beyond it, they share one overflow lane.
	maxCrossShardLanes = 256
)

// renewal is one renewal of a lease. It serves all pending keepalives for that lease that arrived before it started.
type renewal struct {
	id   int64
	lane *renewalLane
	// requests is the number of keepalives to respond to. It is 0 if they were requeued in another lane.
	requests int
	// batches, if set, asks the caller of add to serve the lane's batches instead of one lease.
	batches bool
}

// renewalLane holds the renewals that need the same shards. The queue's mutex protects it.
type renewalLane struct {
	// name is the lane's key in renewalQueue.crossShard, or empty for the lane of a single shard.
	name string
	// waiting lists leases, oldest first.
	waiting []int64
	// busy counts the workers of this lane. Invariant: it is positive while waiting is not empty.
	busy int
	// gathered lists the leases that wait for a batch, oldest first.
	gathered []int64
	// batching is set while a goroutine serves the lane's batches. Invariant: it is set while gathered is not empty.
	batching bool
	// singleUntil is the end of the pause after a failed batch.
	singleUntil time.Time
}

// renewalQueue schedules the keepalives of one stream, so that a shard that does not respond cannot delay the
// leases of another. A lease is queued once and occupies one worker, however often its client repeats the keepalive.
type renewalQueue struct {
	// room, of capacity 1, signals that the queue may no longer be full.
	room chan struct{}
	// share is the stream's share of the node's keepalive budget. Each lease that is queued or being renewed counts against it.
	share *budget.KeepaliveStream
	// repeats counts keepalives for leases that were already queued or being renewed. Only the stream's reader uses it.
	repeats int

	mu sync.Mutex
	// paused is set while the stream waits for room.
	paused bool
	// shards has one lane per shard. Every renewal starts in the lane of the shard that owns its lease.
	shards     map[uint64]*renewalLane
	crossShard map[string]*renewalLane
	// requests counts, by lease ID, the keepalives that wait for a renewal to start.
	requests map[int64]int
	// renewing maps each lease that a worker is renewing to the stall-check round in which it began. No lane queues these leases.
	renewing map[int64]int
	// round numbers the periods between checks for stalled renewals, starting at 1.
	round int
	// unsent counts the responses to repeated keepalives that wait to be sent.
	unsent int
	// busy and idle count workers.
	busy, idle int
	// batching counts the lanes that serve batches.
	batching int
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

// addUnsent adds n, which may be negative, to the count of unsent responses to duplicate keepalives. A stream
// that is paused on this count is woken later, when the renewal ends.
func (q *renewalQueue) addUnsent(n int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.unsent += n
}

// close releases the stream's share of the budget. All workers must have ended, but the reader may still run.
func (q *renewalQueue) close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	for id := range q.renewing {
		q.requests[id]++
	}
	for id := range q.requests {
		q.share.End(id)
	}
	q.share.Wake(q.idle)
}

// add queues a keepalive in its shard's lane. If the lane has room for a worker, add returns a renewal for the caller to start.
func (q *renewalQueue) add(shardID uint64, id int64) (r renewal, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	s := q.shards[shardID]
	if s == nil {
		s = new(renewalLane)
		q.shards[shardID] = s
	}
	q.requests[id]++
	if q.requests[id] == 1 && q.renewing[id] == 0 {
		q.share.Begin(id)
		if q.gathers(s) {
			return q.gather(s, id)
		}
		s.waiting = append(s.waiting, id)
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

// move transfers a running renewal that needs several shards to the lane for those shards. If the new lane has
// room, the worker moves too, and move returns the old lane's next renewal, if any, for the caller to start. If
// the new lane is full, move queues the lease there and sets r.requests to 0.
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
	if done.requests > 0 && q.end(done.id) {
		done.lane.waiting = append(done.lane.waiting, done.id)
	}
	return q.vacate(done.lane)
}

// end ends the renewal of a lease. It returns true if more keepalives have arrived, and the caller must queue the lease.
func (q *renewalQueue) end(id int64) (again bool) {
	delete(q.renewing, id)
	if q.requests[id] > 0 {
		return true
	}
	q.share.End(id)
	return false
}

// vacate removes a worker from a lane. If a lease is waiting there and the lane has room, it returns that lease's renewal.
func (q *renewalQueue) vacate(s *renewalLane) (r renewal, ok bool) {
	q.signalRoom()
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

func (q *renewalQueue) signalRoom() {
	if q.paused {
		select {
		case q.room <- struct{}{}:
		default:
		}
	}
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

// pop dequeues the oldest lease of a lane, counts a worker as busy with it, and returns its renewal.
func (q *renewalQueue) pop(s *renewalLane) renewal {
	q.busy++
	s.busy++
	id := s.waiting[0]
	s.waiting = s.waiting[1:]
	return q.begin(s, id)
}

// begin returns the renewal that serves the queued keepalives of a lease.
func (q *renewalQueue) begin(s *renewalLane, id int64) renewal {
	r := renewal{id: id, lane: s, requests: q.requests[id]}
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

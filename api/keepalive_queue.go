package api

import "sync"

// Bounds of one LeaseKeepAlive stream.
const (
	// maxKeepAliveWorkers is the number of concurrent renewals that all shards share.
	maxKeepAliveWorkers = 512
	// reservedKeepAliveWorkers is the number that each shard gets even if other shards occupy the shared ones.
	reservedKeepAliveWorkers = 32
	// maxQueuedLeases is the number of leases that may wait for a worker, at about 40 bytes each. At the
	// bound the stream is not read.
	maxQueuedLeases = 1 << 16
)

// renewal is a lease to renew on behalf of one or more keepalives, all of which were read before it starts.
type renewal struct {
	id       int64
	shard    *shardRenewals
	requests int
}

// shardRenewals is one shard's part of a renewalQueue, whose mutex protects it.
type shardRenewals struct {
	// waiting lists leases, oldest first.
	waiting []int64
	// busy counts the workers of this shard. Invariant: it is positive while waiting is not empty.
	busy int
}

// renewalQueue schedules the keepalives of one stream, so that a shard that does not respond cannot delay the
// leases of another. A lease is queued once and occupies one worker, however often its client repeats the keepalive.
type renewalQueue struct {
	// room, of capacity 1, signals that the queue is no longer full.
	room chan struct{}

	mu     sync.Mutex
	shards map[uint64]*shardRenewals
	// requests counts each lease's keepalives that no renewal has taken yet.
	requests map[int64]int
	// renewing holds the leases that have a worker. They are in no shard's list.
	renewing map[int64]bool
	// busy and idle count workers.
	busy, idle int
}

func newRenewalQueue() *renewalQueue {
	return &renewalQueue{
		room: make(chan struct{}, 1), shards: make(map[uint64]*shardRenewals),
		requests: make(map[int64]int), renewing: make(map[int64]bool),
	}
}

func (q *renewalQueue) full() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.requests) >= maxQueuedLeases
}

// add queues a keepalive. If the shard may have another worker, it returns a renewal for the caller to start.
func (q *renewalQueue) add(shardID uint64, id int64) (r renewal, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	s := q.shards[shardID]
	if s == nil {
		s = new(shardRenewals)
		q.shards[shardID] = s
	}
	if q.requests[id]++; q.requests[id] == 1 && !q.renewing[id] {
		s.waiting = append(s.waiting, id)
	}
	if len(s.waiting) == 0 || (q.busy >= maxKeepAliveWorkers && s.busy >= reservedKeepAliveWorkers) {
		return r, false
	}
	q.busy++
	s.busy++
	return q.pop(s), true
}

// next ends a renewal and returns the next one of its shard. If there is none, the worker is idle.
func (q *renewalQueue) next(done renewal) (r renewal, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	s := done.shard
	delete(q.renewing, done.id)
	if q.requests[done.id] > 0 {
		s.waiting = append(s.waiting, done.id)
	}
	if len(s.waiting) > 0 {
		return q.pop(s), true
	}
	q.busy--
	s.busy--
	q.idle++
	return r, false
}

func (q *renewalQueue) pop(s *shardRenewals) renewal {
	if len(q.requests) >= maxQueuedLeases {
		select {
		case q.room <- struct{}{}:
		default:
		}
	}
	r := renewal{id: s.waiting[0], shard: s, requests: q.requests[s.waiting[0]]}
	s.waiting = s.waiting[1:]
	delete(q.requests, r.id)
	q.renewing[r.id] = true
	return r
}

// claimIdle reserves an idle worker for the caller, if there is one.
func (q *renewalQueue) claimIdle() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.idle == 0 {
		return false
	}
	q.idle--
	return true
}

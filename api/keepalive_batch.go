package api

import (
	"context"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/base/timing"
)

// A stream renews the leases of a burst in batches, one at a time for each shard. A batch never waits for one lease:
// the leases that it declines, or all if it is slow, continue as single renewals. See docs/design/renewals.md#batches.
const (
	// burstRenewals is the number of concurrent single renewals at which a stream starts to use batches.
	burstRenewals = 16
	// maxKeepAliveBatch is the most leases in a batch, and gatherTime how long a smaller batch waits for more.
	maxKeepAliveBatch = 512
	gatherTime        = time.Millisecond
	// batchPause is how long a lane uses only single renewals after a batch has failed.
	batchPause = time.Second
)

// serveBatches renews the gathered leases of a lane until there are none.
func (k *keepAlive) serveBatches(ctx context.Context, lane *renewalLane) {
	for left := 1; left > 0; {
		if left < maxKeepAliveBatch && !timing.Sleep(ctx, gatherTime) {
			return
		}
		batch := k.queue.nextBatch(lane)
		// The header predates the renewals, so the leases are known to have been alive at its revision.
		header := k.service.keyspace.Headers.Current()
		ttls := k.renewBatch(ctx, batch)
		// Start the declined renewals first, because sending can block.
		for _, r := range k.queue.decline(lane, batch, ttls) {
			k.workers.Go(func() { k.serve(ctx, r) })
		}
		for i, ttl := range ttls {
			if ttl <= 0 {
				continue
			}
			if err := k.respond(batch[i], &pb.LeaseKeepAliveResponse{Header: header, ID: batch[i].id, TTL: ttl}); err != nil {
				k.fail(err)
				return
			}
		}
		left = k.queue.endBatch(lane, batch, ttls)
	}
}

// renewBatch returns a TTL for each renewal, which is 0 if the lease was declined. It returns nil if the batch has failed.
func (k *keepAlive) renewBatch(ctx context.Context, batch []renewal) (ttls []int64) {
	ctx, cancel := context.WithTimeout(ctx, maxRenewingTogether)
	defer cancel()
	ids := make([]int64, len(batch))
	for i, r := range batch {
		ids[i] = r.id
	}
	return k.service.keyspace.LeaseRenewBatch(ctx, ids)
}

// gathers reports whether a new lease of a lane should wait for a batch.
func (q *renewalQueue) gathers(s *renewalLane) bool {
	// A stream with a small share of the workers has a burst as soon as its leases wait.
	burst := q.batching > 0 || q.busy >= burstRenewals || len(s.waiting) > 0
	return burst && (s.singleUntil.IsZero() || time.Now().After(s.singleUntil))
}

// gather queues a lease for a batch. It returns true if the caller must start to serve the lane's batches.
func (q *renewalQueue) gather(s *renewalLane, id int64) (r renewal, ok bool) {
	s.gathered, s.singleUntil = append(s.gathered, id), time.Time{}
	if s.batching {
		return r, false
	}
	s.batching = true
	q.batching++
	return renewal{lane: s, batches: true}, true
}

// nextBatch dequeues the oldest gathered leases of a lane.
func (q *renewalQueue) nextBatch(s *renewalLane) []renewal {
	q.mu.Lock()
	defer q.mu.Unlock()
	batch := make([]renewal, min(len(s.gathered), maxKeepAliveBatch))
	for i := range batch {
		batch[i] = q.begin(s, s.gathered[i])
	}
	s.gathered = s.gathered[len(batch):]
	return batch
}

// decline queues the leases that a batch has not renewed for single renewals, and returns those that the caller must
// start. After a failed batch, that includes the lane's gathered leases.
func (q *renewalQueue) decline(s *renewalLane, batch []renewal, ttls []int64) (start []renewal) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for i, r := range batch {
		if ttls == nil || ttls[i] <= 0 {
			delete(q.renewing, r.id)
			q.requests[r.id] += r.requests
			s.waiting = append(s.waiting, r.id)
		}
	}
	if ttls == nil {
		s.waiting, s.gathered, s.singleUntil = append(s.waiting, s.gathered...), nil, time.Now().Add(batchPause)
	}
	for len(s.waiting) > 0 && q.hasRoom(s) {
		start = append(start, q.pop(s))
	}
	return start
}

// endBatch ends the successful renewals of a batch, and returns the number of gathered leases. If that is 0, the
// caller no longer serves the lane's batches.
func (q *renewalQueue) endBatch(s *renewalLane, batch []renewal, ttls []int64) (left int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for i, ttl := range ttls {
		if ttl > 0 && q.end(batch[i].id) {
			s.gathered = append(s.gathered, batch[i].id)
		}
	}
	q.signalRoom()
	if len(s.gathered) == 0 {
		s.gathered, s.batching = nil, false
		q.batching--
	}
	return len(s.gathered)
}

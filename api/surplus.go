package api

import (
	"bytes"
	"hash/maphash"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/api/callmux"
)

const (
	// surplusDelay is the retry delay of a surplus call. With the clients' jitter, it stays below the five seconds
	// for which a waiter keeps its position.
	surplusDelay = 2 * time.Second
	// A congested node serves one in pollsPerAdmission reads that poll a queue entry.
	pollsPerAdmission = 4
)

// surplus sheds load on a congested node. It refuses the polls and duplicate acquires that clients of release 1.0 send if
// responses are slow. See docs/design/overload.md#surplus.
type surplus struct {
	congestion

	polls atomic.Uint64
	// acquires maps the hash of each in-flight acquire's ID to its start time. The limits on calls in flight bound its size.
	acquires sync.Map
}

// acquireID is equal for an acquire and its duplicates. It includes whether the acquire blocks: a client
// abandons a wait by resending the request as a try-lock, and that must not be refused as a duplicate.
type acquireID struct {
	user, name, request string
	session             int64
	blocks              bool
}

var acquireSeed = maphash.MakeSeed()

// ended feeds the latency of a successful session renewal to the congestion detector.
func (s *surplus) ended(req any, took time.Duration, err error) {
	if _, renews := req.(*latchkeyv1.RenewSessionRequest); renews && err == nil {
		s.observe(took)
	}
}

// admit refuses a surplus call. If done is not nil, the caller must call it when the call ends.
func (s *surplus) admit(c *budgetedCall, req any) (done func(), _ error) {
	if !s.active() || c.conn == nil || callmux.From(c) != nil {
		return nil, nil
	}
	switch r := req.(type) {
	case *pb.RangeRequest:
		if c.conn.polls.Load() && readsEntry(r) && s.polls.Add(1)%pollsPerAdmission != 0 {
			return nil, errSurplusPoll
		}
	case *latchkeyv1.AcquireRequest:
		// Refuse only HTTP duplicates. The Go client follows a refused acquire with several reads, which would add load.
		if c.exchange != nil {
			return s.admitAcquire(budget.ClientOf(c).User, r)
		}
	}
	return nil, nil
}

// admitAcquire refuses a duplicate of an in-flight acquire that began less than surplusDelay ago. A blocking acquire
// without keep_position is exempt: if its first attempt's connection is dead, it would lose its queue position.
func (s *surplus) admitAcquire(user string, r *latchkeyv1.AcquireRequest) (done func(), _ error) {
	id := acquireID{user, r.GetLockKey(), r.GetRequestId(), r.GetSessionId(), awaitsLock(r)}
	if id.name == "" || id.request == "" || id.session == 0 || id.blocks && !r.GetKeepPosition() {
		return nil, nil
	}
	key := maphash.Comparable(acquireSeed, id)
	first, duplicate := s.acquires.LoadOrStore(key, time.Now())
	if !duplicate {
		return func() { s.acquires.Delete(key) }, nil
	}
	if began, _ := first.(time.Time); time.Since(began) < surplusDelay {
		return nil, errSurplusAcquire
	}
	return nil, nil
}

// readsEntry reports whether r looks like a poll of a queue entry: a linearizable read of the key NAME/<large lease ID in hex>.
func readsEntry(r *pb.RangeRequest) bool {
	slash := bytes.LastIndexByte(r.GetKey(), '/')
	lease, err := strconv.ParseInt(string(r.GetKey()[slash+1:]), 16, 64)
	return slash > 0 && err == nil && lease >= 1<<40 && len(r.GetRangeEnd()) == 0 && !r.GetSerializable()
}

package client

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-db/latchkey/internal/client/hedge"
)

// HTTP/2 recommends that a server allows at least 100 streams per connection, and nginx allows 128.
const (
	// maxSharedWaits is the number of blocking acquires on the connection that carries all other requests.
	maxSharedWaits = 64
	maxLaneWaits   = 100
)

// lanes gives blocking acquires connections of their own if there are many. Each takes a stream while it
// waits, and without a free stream no renewal or release would get through.
type lanes struct {
	conns *connections
	// shared counts the blocking acquires that have no lane.
	shared atomic.Int64

	// mu protects the remaining fields, and the mutable fields of each lane.
	mu   sync.Mutex
	open []*lane
	// dialed counts the lanes, so that they rotate among the endpoints.
	dialed int
}

// lane is a connection to one endpoint that carries only blocking acquires.
type lane struct {
	*extraConn

	dialed time.Time
	// idle closes the lane if it has no waits.
	idle             *time.Timer
	waits, responses int
	// suspect is set if the lane may be broken. It then gets no more waits.
	suspect bool
}

// laneUse is an attempt's use of a lane. The zero value stands for the shared connection.
type laneUse struct {
	*lane

	// before is the lane's count of responses when the attempt began.
	before int
}

// take reserves a stream for an attempt, which must call release. previous belongs to the same request's
// previous attempt.
func (ls *lanes) take(previous laneUse) laneUse {
	if ls.shared.Add(1) <= maxSharedWaits {
		return laneUse{}
	}
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if previous.lane != nil && previous.responses == previous.before {
		previous.suspect = true
	}
	// A new lane is used even if it is suspect, which limits the rate of dials in an outage.
	i := slices.IndexFunc(ls.open, func(l *lane) bool {
		return l.waits < maxLaneWaits && (!l.suspect || time.Since(l.dialed) < hedge.Delay)
	})
	if i < 0 {
		i = len(ls.open)
		if !ls.dialLocked() {
			return laneUse{}
		}
	}
	ls.shared.Add(-1)
	l := ls.open[i]
	l.waits++
	return laneUse{l, l.responses}
}

func (ls *lanes) dialLocked() bool {
	endpoints := ls.conns.etcd.Endpoints()
	if len(endpoints) == 0 {
		return false
	}
	ls.dialed++
	conn, err := ls.conns.dial(endpoints[ls.dialed%len(endpoints)])
	if err != nil {
		return false
	}
	l := &lane{extraConn: conn, dialed: time.Now()}
	l.idle = time.AfterFunc(drainTime, func() {
		ls.mu.Lock()
		defer ls.mu.Unlock()
		if l.waits == 0 {
			ls.open = slices.DeleteFunc(ls.open, func(other *lane) bool { return other == l })
			l.close()
		}
	})
	ls.open = append(ls.open, l)
	return true
}

// release ends an attempt that returned err.
func (ls *lanes) release(u laneUse, err error) {
	if u.lane == nil {
		ls.shared.Add(-1)
		return
	}
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if !outcomeUnknown(err) || hedge.Overloaded(err) {
		u.responses++
	} else if hedge.Transient(err) {
		u.suspect = true
	}
	u.waits--
	switch {
	case u.waits > 0:
	case u.suspect:
		u.idle.Reset(hedge.Delay)
	default:
		u.idle.Reset(drainTime)
	}
}

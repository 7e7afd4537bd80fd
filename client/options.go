package client

import (
	"math"
	"time"
)

// Option configures Acquire and TryAcquire.
type Option func(*options)

type options struct {
	shared      bool
	standby     bool
	permits, of int
	metadata    string
	client      string
	hold        holdTimes
	ttl         time.Duration
	// deferMinimum is set for the locks of a group, whose minimums start after the last grant.
	deferMinimum bool
}

// Shared requests the lock in shared (read) mode. Shared holders hold it together, but never overtake
// an earlier exclusive waiter. Shared cannot be combined with Permits.
func Shared() Option { return func(o *options) { o.shared = true } }

// Permits requests permits from a semaphore whose capacity is the second argument. It requires 1 <=
// permits <= of. All clients should pass the same capacity.
func Permits(permits, of int) Option {
	return func(o *options) { o.permits, o.of = permits, of }
}

// As sets the client ID and enables deadlock detection. If clients with IDs wait for each other in a
// cycle, the most recent call fails with a *DeadlockError.
//
// An ID stands for one thread of work, which releases nothing while it waits. Sessions and processes
// may share an ID, and a session may use different IDs for different locks. Deadlocks are not detected
// on etcd or in a clientv3 namespace.
func As(client string) Option { return func(o *options) { o.client = client } }

// Metadata stores text with the queue entry. Anyone who can inspect the lock can read it.
func Metadata(s string) Option { return func(o *options) { o.metadata = s } }

// Standby says that the request may wait for a long time, as a spare instance of a leader does. The server then reports
// its wait as no fault. It has no effect on locking.
func Standby() Option { return func(o *options) { o.standby = true } }

// TTL sets the TTL of the session that a Client's Do or Acquire opens. Zero selects the client's TTL. The methods of a
// Session ignore it.
func TTL(d time.Duration) Option { return func(o *options) { o.ttl = d } }

func newOptions(opts []Option) (options, error) {
	if len(opts) == 0 {
		return options{}, nil // without an allocation
	}
	o := new(options)
	for _, opt := range opts {
		opt(o)
	}
	if o.of < 0 || o.of > math.MaxInt32 || o.permits < 0 || o.permits > o.of || (o.of > 0) != (o.permits > 0) || o.shared && o.of > 0 {
		return options{}, ErrOption
	}
	return *o, o.hold.validate()
}

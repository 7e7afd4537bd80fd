package client

import (
	"errors"
	"strconv"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/latchkey-db/latchkey/internal/client/hedge"
)

const (
	// doubtPeriod is how long a slot is swept after a write whose outcome is unknown. Later, the
	// session's audit restarts the sweeper if necessary.
	doubtPeriod = 10 * time.Second
	// The pause between two passes triples.
	minSweepPause, maxSweepPause = time.Second, 30 * time.Second
)

// slot is a session's state for one lock name. One caller at a time owns it, from the start of an
// acquire until that fails or its grant ends.
//
// A failed or delayed write can leave a queue entry that no caller owns. The session's renewals would
// keep such an orphan alive, so a sweeper deletes it.
//
// Invariant: no delete removes a later grant. Every delete is conditional on a create revision. The
// sweeper deletes an entry only if the slot had no owner after the entry was read, and a caller that
// becomes the owner while the sweeper runs deletes any existing entry before it creates its own.
type slot struct {
	s         *Session
	name, key string
	owned     chan struct{}
	// wake asks the sweeper for another pass. It is nil until a sweeper starts.
	wake chan struct{}
	// wantedMinimum is set once an owner has asked the server for a minimum.
	wantedMinimum atomic.Bool
	// delivered is at least every token of this lock that a caller has received with a minimum. See undelivered.
	delivered atomic.Int64

	// The session's mu protects the remaining fields.

	// grant is the owner's grant, or nil.
	grant *Grant
	// users counts the owner, callers waiting to own the slot, and the sweeper.
	users int
	// inFlight counts the attempts that may still create the entry.
	inFlight int
	// doubtUntil is 0 unless an attempt has had an unknown outcome.
	doubtUntil time.Duration
	sweeping   bool
	// attempts counts the attempts of the current owner. With more than one, a duplicate may have
	// recreated the entry after its deletion.
	attempts int
}

// reserve makes the caller the owner of the name's slot. The caller gives it up by calling disown once.
func (s *Session) reserve(sc *scope, name string, wait bool) (_ *slot, err error) {
	s.mu.Lock()
	sl := s.slotLocked(name)
	sl.users++
	s.mu.Unlock()
	select {
	case sl.owned <- struct{}{}:
		return sl, nil
	default:
		err = ErrNotAcquired
	}
	if wait {
		select {
		case sl.owned <- struct{}{}:
			return sl, nil
		case <-sc.context().Done():
			err = sc.cause()
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	sl.leaveLocked()
	return nil, err
}

// slotLocked returns the slot of a name, which it creates if necessary. The caller must add a user to a new one.
func (s *Session) slotLocked(name string) *slot {
	sl := s.slots[name]
	if sl == nil {
		sl = &slot{s: s, name: name, key: s.entryKey(name), owned: make(chan struct{}, 1)}
		sl.delivered.Store(s.delivered)
		s.slots[name] = sl
	}
	return sl
}

// entryKey returns the key of the session's queue entry, which is the one that etcd's recipes use.
func (s *Session) entryKey(name string) string {
	var hex [16]byte
	return name + "/" + string(strconv.AppendInt(hex[:0], int64(s.id), 16))
}

// disown ends the ownership. orphan says that the owner's queue entry may still exist.
func (sl *slot) disown(orphan bool) {
	s := sl.s
	s.mu.Lock()
	defer s.mu.Unlock()
	<-sl.owned
	if sl.sweeping || orphan || sl.attempts > 1 || sl.inDoubtLocked() {
		sl.sweepLocked()
	}
	sl.attempts, sl.grant = 0, nil
	sl.leaveLocked()
}

// sweepLocked starts or wakes the sweeper.
func (sl *slot) sweepLocked() {
	switch {
	case sl.sweeping:
		sl.wakeLocked()
	case !sl.s.closed:
		sl.sweeping, sl.wake = true, make(chan struct{}, 1)
		sl.users++
		sl.s.running.Go(sl.sweep)
	}
}

func (sl *slot) leaveLocked() {
	sl.users--
	if sl.users == 0 {
		delete(sl.s.slots, sl.name)
	}
}

func (sl *slot) inDoubtLocked() bool {
	return sl.inFlight > 0 || sl.doubtUntil != 0 && sl.s.c.clock() < sl.doubtUntil
}

func (sl *slot) wakeLocked() {
	select {
	case sl.wake <- struct{}{}:
	default:
	}
}

// track registers an attempt to create the entry. The caller passes the attempt's error to done.
func (sl *slot) track() (done func(error)) {
	s := sl.s
	s.mu.Lock()
	defer s.mu.Unlock()
	sl.inFlight++
	sl.attempts++
	s.doubted = s.doubted || sl.attempts > 1
	return func(err error) {
		s.mu.Lock()
		defer s.mu.Unlock()
		sl.inFlight--
		if outcomeUnknown(err) {
			s.doubted = true
			sl.doubtLocked()
			if !hedge.Overloaded(err) { // repeated passes would add to the overload
				sl.doubtUntil = s.c.clock() + doubtPeriod
			}
		}
		sl.wakeLocked()
	}
}

// clear deletes an orphan on behalf of the slot's owner, and reports whether there was one.
func (sl *slot) clear(sc *scope) (found bool, err error) {
	sl.s.mu.Lock()
	sweeping := sl.sweeping
	sl.s.mu.Unlock()
	if !sweeping {
		return false, nil
	}
	kv, err := sl.s.c.get(sc.context(), sl.key)
	if kv == nil {
		return false, err
	}
	return true, sl.removeEntry(sc.context(), kv)
}

// sweep deletes orphans until no more can appear or the session ends.
func (sl *slot) sweep() {
	for delay := minSweepPause; ; {
		select {
		case <-sl.wake: // this pass covers it
		default:
		}
		if sl.sweepOnce() && sl.stopSweeping() {
			return
		}
		select {
		case <-sl.wake:
			delay = minSweepPause
		case <-time.After(hedge.Jitter(delay)):
			delay = min(3*delay, maxSweepPause)
		case <-sl.s.life.Done():
			return
		}
	}
}

// sweepOnce reports whether it left nothing to delete. It leaves a key that it may not read to the audit, in case
// the permission returns.
func (sl *slot) sweepOnce() bool {
	if len(sl.owned) > 0 {
		return false
	}
	kv, err := sl.s.c.get(sl.s.life, sl.key)
	if errors.Is(err, rpctypes.ErrPermissionDenied) {
		sl.s.mu.Lock()
		defer sl.s.mu.Unlock()
		sl.doubtLocked()
		return true
	}
	if kv == nil {
		return err == nil
	}
	return len(sl.owned) == 0 && sl.removeEntry(sl.s.life, kv) == nil
}

func (sl *slot) stopSweeping() bool {
	sl.s.mu.Lock()
	defer sl.s.mu.Unlock()
	if len(sl.wake) > 0 || len(sl.owned) > 0 || sl.inDoubtLocked() {
		return false
	}
	sl.sweeping = false
	sl.leaveLocked()
	return true
}

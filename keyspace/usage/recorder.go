package usage

import (
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

const (
	// MaxWindow is how long a node remembers writes.
	MaxWindow = 24 * time.Hour
	// depth is the number of a key's segments for which its writes are counted.
	depth = 4
	// writeNames is the capacity of a table of writes.
	writeNames = 128
	stripes    = 8
)

// tiers are the resolutions at which writes are kept, finest first.
var tiers = [...]struct{ step, keep time.Duration }{{time.Minute, 5 * time.Minute}, {10 * time.Minute, time.Hour}, {2 * time.Hour, MaxWindow}}

// levels has tables for each depth, so that the many names of one cannot evict the few of another.
type levels [depth]struct{ segments, users table }

func newLevels() *levels {
	l := new(levels)
	for i := range l {
		l[i].segments, l[i].users = newTable(writeNames), newTable(writeNames)
	}
	return l
}

// bucket holds the writes of one step of a tier. levels is nil while there are none.
type bucket struct {
	began  time.Time
	levels *levels
}

// stripe has the tables that one writer at a time adds to.
type stripe struct {
	mu     sync.Mutex
	levels *levels
	_      [48]byte // fills the cache line
}

// Recorder counts the writes that pass one gateway. It is safe for concurrent use.
type Recorder struct {
	// stripes take new writes, so that writers rarely share a mutex.
	stripes [stripes]stripe

	// mu guards the fields below. Writers never take it.
	mu sync.Mutex
	// spare is empty, and replaces the levels of a stripe that is flushed.
	spare *levels
	// buckets are ordered by time, and never empty.
	buckets [len(tiers)][]bucket
}

func newRecorder(now time.Time) *Recorder {
	r := &Recorder{spare: newLevels()}
	for i := range r.stripes {
		r.stripes[i].levels = newLevels()
	}
	for i := range r.buckets {
		r.buckets[i] = []bucket{{began: now}}
	}
	return r
}

// Record counts writes of a key, with their total size. It does not allocate.
func (r *Recorder) Record(user string, key []byte, count, size int64) {
	var buffer [maxName]byte
	name, a := buffer[:copy(buffer[:], user)], amount{count, size}
	s := r.lockStripe()
	defer s.mu.Unlock()
	var parent uint64
	for i := range s.levels {
		next := segment(key)
		s.levels[i].users.add(parent, name, a)
		parent, key = s.levels[i].segments.add(parent, next, a), key[len(next):]
		if !continues(next) {
			return
		}
	}
}

// lockStripe locks the first free stripe. The tables of all stripes would not stay in the CPU's cache, so writers use
// only as many as they need.
func (r *Recorder) lockStripe() *stripe {
	for i := range r.stripes {
		if s := &r.stripes[i]; s.mu.TryLock() {
			return s
		}
	}
	s := &r.stripes[rand.Uint32()%stripes]
	s.mu.Lock()
	return s
}

// continues reports whether another segment can follow this one.
func continues(s []byte) bool {
	return len(s) == maxName || len(s) > 1 && (s[len(s)-1] == '/' || s[len(s)-1] == ':')
}

// locate returns the ID and depth of a prefix, and whether the writes under it are counted.
func locate(prefix []byte) (id uint64, level int, counted bool) {
	for ; len(prefix) > 0; level++ {
		next := segment(prefix)
		if !continues(next) {
			return 0, 0, false
		}
		id, prefix = idOf(id, next), prefix[len(next):]
	}
	return id, level, level < depth
}

// advance moves new writes into the current buckets, starts the buckets that are due and drops the expired ones.
func (r *Recorder) advance(now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range r.stripes {
		s := &r.stripes[i]
		s.mu.Lock()
		s.levels, r.spare = r.spare, s.levels
		s.mu.Unlock()
		if r.spare[0].users.total.count > 0 {
			r.flushSpareLocked()
		}
	}
	for i, tier := range tiers {
		all := r.buckets[i]
		if now.Sub(all[len(all)-1].began) >= tier.step {
			all = append(all, bucket{began: now})
		}
		r.buckets[i] = slices.Delete(all, 0, covering(all, now.Add(-tier.keep)))
	}
}

func (r *Recorder) flushSpareLocked() {
	for level := range r.spare {
		from := &r.spare[level]
		for _, all := range r.buckets {
			b := &all[len(all)-1]
			if b.levels == nil {
				b.levels = newLevels()
			}
			b.levels[level].segments.merge(&from.segments)
			b.levels[level].users.merge(&from.users)
		}
		from.segments.reset()
		from.users.reset()
	}
}

// covering returns the index of the bucket that contains a time, or 0 if all are later.
func covering(all []bucket, at time.Time) (i int) {
	for i+1 < len(all) && !all[i+1].began.After(at) {
		i++
	}
	return i
}

// recent returns the writes under a prefix, in a window that is rounded up to whole buckets.
func (r *Recorder) recent(now time.Time, prefix []byte, window time.Duration) *latchkeyv1.UsageReport {
	r.advance(now)
	r.mu.Lock()
	defer r.mu.Unlock()
	tier := 0
	for tier+1 < len(tiers) && tiers[tier].keep < window {
		tier++
	}
	all := r.buckets[tier][covering(r.buckets[tier], now.Add(-window)):]
	id, level, counted := locate(prefix)
	segments, users := newTable(reportNames), newTable(reportNames)
	for _, b := range all {
		if counted && b.levels != nil {
			segments.mergeRanking(b.levels[level].segments.under(id))
			users.mergeRanking(b.levels[level].users.under(id))
		}
	}
	return &latchkeyv1.UsageReport{Writes: segments.under(0), Users: users.under(0), WindowSeconds: int64(now.Sub(all[0].began).Seconds())}
}

// Package sample finds split keys. A shard's leader samples its write requests in rounds, chooses a key from
// one round and confirms it in the next. It reports a key only after checking it against the shard's stored locks.
// While automatic sharding is off, it samples only loaded shards, for latchkey usage.
package sample

import (
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/router/reports"
	"github.com/latchkey-db/latchkey/shard"
	"github.com/latchkey-db/latchkey/system"
)

const (
	// sampleSize is the most requests that a round keeps, and minSample the fewest that it needs.
	sampleSize = 1024
	minSample  = 128
	// maxRoundWindows is how many windows a round waits for minSample requests.
	maxRoundWindows = 4
	// loadedShare is the share of the split load from which a shard is sampled without automatic sharding. The margin
	// keeps a dip in the load from discarding the advice.
	loadedShare = 0.25
)

// Sampler samples the shards that one node leads. It is not safe for concurrent use.
type Sampler struct {
	board  *reports.Board
	shards map[uint64]*tapped
}

// New returns a sampler that takes the load of the shards from the node's board.
func New(board *reports.Board) *Sampler {
	return &Sampler{board: board, shards: make(map[uint64]*tapped)}
}

// tapped is a shard that is being sampled.
type tapped struct {
	data  *shard.Data
	round atomic.Pointer[round]
	// candidates are the keys to confirm in the current round, and load the result of the last one.
	candidates candidates
	load       reports.Advice
	// size was chosen at sizedAt.
	size    candidates
	sizedAt time.Time
	// unchecked says that load or size has changed since the last check began. check is nil unless one is running.
	unchecked bool
	check     *lockCheck
	// advice is the result of the last complete check.
	advice reports.Advice
}

// round is a uniform sample of the requests since it began.
type round struct {
	began time.Time
	seen  atomic.Int64

	mu sync.Mutex
	// kept has at most sampleSize elements. mu protects it.
	kept []interval
}

// offer keeps a request with the probability that reservoir sampling requires.
func (r *round) offer(request proto.Message, in contents) {
	slot := rand.Int64N(r.seen.Add(1))
	if slot >= sampleSize {
		return
	}
	s := intervalOf(request, in)
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.kept) < sampleSize {
		r.kept = append(r.kept, s)
	} else {
		r.kept[slot] = s
	}
}

// Advise starts and stops the sampling of shards, and returns the latest advice on those that the node leads.
// It is reports.Config.Advise.
func (s *Sampler) Advise(state *system.State, led map[uint64]*shard.Data) map[uint64]reports.Advice {
	for id, t := range s.shards {
		if !s.wanted(state, id) || led[id] != t.data {
			t.data.Tap(nil)
			delete(s.shards, id)
		}
	}
	advice := make(map[uint64]reports.Advice, len(led))
	for id, d := range led {
		if !state.Active(id) || !s.wanted(state, id) {
			continue
		}
		if s.shards[id] == nil {
			s.shards[id] = tap(d)
		}
		t := s.shards[id]
		t.sample(state.Placement.WithDefaults())
		t.checkLocks(state.Map, id)
		advice[id] = t.advice
	}
	return advice
}

func (s *Sampler) wanted(state *system.State, shardID uint64) bool {
	report, _ := s.board.Shard(shardID)
	return state.Placement.Auto || report.Writes >= loadedShare*float64(state.Placement.WithDefaults().SplitLoad)
}

func tap(d *shard.Data) *tapped {
	t, in := &tapped{data: d}, contentsOf(d)
	t.round.Store(&round{began: time.Now()})
	d.Tap(func(request proto.Message) { t.round.Load().offer(request, in) })
	return t
}

// sample ends the round after half a window, so that a key is confirmed when the shard's load is known.
func (t *tapped) sample(settings system.PlacementRecord) {
	window, r := time.Duration(settings.Window)*time.Second, t.round.Load()
	switch age := time.Since(r.began); {
	case age >= window/2 && r.seen.Load() >= minSample:
		t.round.Store(&round{began: time.Now()})
		r.mu.Lock()
		kept := slices.Clone(r.kept) // a write that still sees this round must not wait for the analysis
		r.mu.Unlock()
		if len(kept) > 0 {
			t.load, t.candidates = advise(kept, t.candidates)
			t.unchecked = true
		}
	case age >= maxRoundWindows*window:
		t.round.Store(&round{began: time.Now()})
		t.load, t.candidates = reports.Advice{Obstacle: "it has too few requests to sample"}, candidates{}
		t.unchecked = true
	}
	if t.data.Store().Size()+t.data.LeaseSize() <= settings.SplitBytes {
		t.unchecked = t.unchecked || t.size.key != nil
		t.size, t.sizedAt = candidates{}, time.Time{}
	} else if time.Since(t.sizedAt) >= window {
		t.size, t.sizedAt = sizeKeys(t.data), time.Now()
		t.unchecked = true
	}
}

// checkLocks takes one step in checking the sampled keys, and makes them the advice after the last step.
func (t *tapped) checkLocks(m shardmap.Map, shardID uint64) {
	if t.check == nil && t.unchecked {
		var own keys.Span
		for _, r := range m.Ranges() {
			if r.Shard == shardID {
				own = r.Keys
			}
		}
		t.check, t.unchecked = newLockCheck(own, t.load, t.size), false
	}
	if t.check == nil {
		return
	}
	view := t.data.Store().View()
	defer view.Close()
	done := t.check.step(view)
	if done {
		t.advice, t.check = t.check.advice(), nil
	}
}

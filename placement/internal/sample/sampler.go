// Package sample finds split keys. A shard's leader samples its write requests in rounds, chooses a key from
// one round and confirms it in the next. While automatic sharding is off, it samples only loaded shards, for latchkey usage.
package sample

import (
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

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
	// candidates are the keys to confirm in the current round, and advice the result of the last one.
	candidates candidates
	advice     reports.Advice
	// sizeKey was chosen at sizedAt.
	sizeKey []byte
	sizedAt time.Time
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
		advice[id] = s.shards[id].advise(state.Placement.WithDefaults())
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

// advise ends the round after half a window, so that a key is confirmed when the shard's load is known.
func (t *tapped) advise(settings system.PlacementRecord) reports.Advice {
	window, r := time.Duration(settings.Window)*time.Second, t.round.Load()
	switch age := time.Since(r.began); {
	case age >= window/2 && r.seen.Load() >= minSample:
		t.round.Store(&round{began: time.Now()})
		r.mu.Lock()
		kept := slices.Clone(r.kept) // a write that still sees this round must not wait for the analysis
		r.mu.Unlock()
		if len(kept) > 0 {
			t.advice, t.candidates = advise(kept, t.candidates)
		}
	case age >= maxRoundWindows*window:
		t.round.Store(&round{began: time.Now()})
		t.advice, t.candidates = reports.Advice{Obstacle: "it has too few requests to sample"}, candidates{}
	}
	if t.data.Store().Size()+t.data.LeaseSize() <= settings.SplitBytes {
		t.sizeKey, t.sizedAt = nil, time.Time{}
	} else if time.Since(t.sizedAt) >= window {
		t.sizeKey, t.sizedAt = sizeKey(t.data), time.Now()
	}
	advice := t.advice
	advice.SizeKey = t.sizeKey
	return advice
}

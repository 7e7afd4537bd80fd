package revset

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

func TestSetAgainstAModel(t *testing.T) {
	rnd := rand.New(rand.NewPCG(testenv.Seed(t), 0))
	const top = 100
	for range 50 {
		var s Set
		var added [2 * top]time.Time
		for step := range int64(40) {
			var list []Interval
			now := time.Unix(step, 0)
			for rev, n := rnd.Int64N(top), rnd.IntN(5); n > 0; rev, n = rev+1+rnd.Int64N(2), n-1 {
				if list = Append(list, Interval{rev, rev}); added[rev].IsZero() {
					added[rev] = now
				}
			}
			s.Add(now, list...)
			for rev := range int64(top) {
				want, wantSince := rev, time.Time{}
				for !added[want+1].IsZero() {
					want++
				}
				for above := want + 1; above < 2*top && wantSince.IsZero(); above++ {
					wantSince = added[above]
				}
				if got, since := s.Reach(rev); got != want || !since.Equal(wantSince) {
					t.Fatalf("Reach(%d) = %d, %v; want %d, %v", rev, got, since, want, wantSince)
				}
			}
		}
	}
}

func TestSetForgetsItsLowestInterval(t *testing.T) {
	var s Set
	for i := range int64(maxIntervals + 1) {
		s.Add(time.Now(), Interval{2*i + 1, 2*i + 1})
	}
	for rev, want := range map[int64]int64{0: 0, 1: 1, 2: 3, 2 * maxIntervals: 2*maxIntervals + 1} {
		if got, _ := s.Reach(rev); got != want {
			t.Errorf("Reach(%d) = %d, want %d", rev, got, want)
		}
	}
}

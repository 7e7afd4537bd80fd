package leadership

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/latchkey-db/latchkey/router/reports"
)

const fastSync, slowSync = time.Millisecond, 700 * time.Millisecond

// observe feeds node 1's disk its own latency and those of nodes 2 and 3, until its state changes. It returns how long
// that took, or 0 if nothing changed within the limit.
func observe(d *Detector, limit, own, second, third time.Duration, lagging bool) time.Duration {
	peers := map[uint64]reports.Latency{2: {Recent: second}, 3: {Recent: third}}
	for began := time.Now(); time.Since(began) < limit; {
		time.Sleep(max(own, testElection/rounds))
		if d.Observe(Sample{Latency: own, Peers: peers, Groups: [][]uint64{{1, 2, 3}}, Lagging: lagging}) {
			return time.Since(began)
		}
	}
	return 0
}

func TestDiskClassification(t *testing.T) {
	for name, c := range map[string]struct {
		own, second, third time.Duration
		slow               bool
	}{
		"slow alone":             {slowSync, fastSync, fastSync, true},
		"slower but harmless":    {90 * time.Millisecond, fastSync, fastSync, false},
		"not much slower":        {slowSync, slowSync / 4, slowSync / 4, false},
		"no fast quorum":         {slowSync, fastSync, slowSync, false},
		"a peer without samples": {slowSync, fastSync, 0, false},
		"one long pause":         {time.Minute, fastSync, fastSync, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			if after := observe(NewDetector(testElection), 3*time.Second, c.own, c.second, c.third, false); (after != 0) != c.slow {
				t.Errorf("%s: slow after %v", name, after)
			}
		})
	}
}

func TestDiskHysteresis(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := NewDetector(testElection)
		relapse := func(want time.Duration) {
			observe(d, time.Hour, slowSync, fastSync, fastSync, false)
			if hold := observe(d, time.Hour, fastSync, fastSync, fastSync, false); hold != want {
				t.Errorf("recovered after %v, want %v", hold, want)
			}
		}
		for _, elections := range []int{10, 20, 40, 80, 160, 320, 320} {
			relapse(time.Duration(elections) * testElection)
		}
		observe(d, time.Hour, fastSync, fastSync, fastSync, false)
		relapse(10 * testElection)

		observe(d, time.Hour, slowSync, fastSync, fastSync, false)
		if d.FastQuorum([]uint64{1, 2, 3}) == nil || d.FastQuorum([]uint64{1, 2, 4}) != nil {
			t.Error("the quorum is not judged per shard")
		}
		if observe(d, time.Minute, slowSync, slowSync/3, slowSync/3, false) != 0 {
			t.Error("recovered at three times the peers' latency")
		}
		if observe(d, time.Minute, fastSync, fastSync, fastSync, true) != 0 {
			t.Error("recovered with lagging replicas")
		}
		if observe(d, time.Second, slowSync, fastSync, slowSync, true) == 0 {
			t.Error("still slow without a fast quorum")
		}
	})
}

func TestSlowNodeCampaignsLast(t *testing.T) {
	slow := NewElector(ElectorConfig{Self: 20, Election: testElection})
	fast := NewElector(ElectorConfig{Self: 30, Election: testElection})
	slow.SetSlow(true)
	for id := range uint64(2) {
		v := vacancy{shardID: id, voters: []uint64{10, 20, 30}, lost: 10}
		if late, early := slow.turns(v), fast.turns(v); late[0] <= early[0] || slices.Contains(early, late[0]) {
			t.Errorf("shard %d: the slow node campaigns at %v and the fast one at %v", id, late, early)
		}
	}
}

package planner

import (
	"regexp"
	"slices"
	"testing"
	"time"
)

func TestAdvice(t *testing.T) {
	a, b, c := []uint64{1, 2, 3}, []uint64{4, 5, 6}, []uint64{7, 8, 9}
	noFactor := func(c *Cluster) { c.Factor = 0 }
	// unsplit gives the only shard a load and no split key.
	unsplit := func(load float64, change func(*Shard)) func(*Cluster) {
		return func(c *Cluster) {
			c.loaded(load)
			c.Shards[0].LoadKey = nil
			change(&c.Shards[0])
		}
	}
	for _, test := range []struct {
		name   string
		c      *Cluster
		change func(*Cluster)
		// want has a pattern for each advice.
		want []string
	}{
		{"the default cluster", cluster(3, a), noFactor, nil},
		{"one full group", cluster(3, a), nil, nil},
		{"a node is down", cluster(7, a), func(c *Cluster) { c.down(7, false) }, nil},
		{"no factor", cluster(9, a), noFactor, []string{
			`^every node holds.* only 1 node instead of 4\. .*run: latchkey placement set --replication-factor 3 --auto-shard on$`,
		}},
		{"no factor on four nodes", cluster(4, a), noFactor, []string{`than 3\. To spread the load, add 2 nodes for a second group, and run`}},
		{"a high factor", cluster(7, []uint64{1, 2, 3, 4, 5}), func(c *Cluster) { c.Factor, c.Auto = 5, true }, []string{
			`^a lower replication.* only 1 node instead of 2\. .*--replication-factor 3$`, `^7 nodes form only 1 group of 5.* 3 more nodes`,
		}},
		{"too few nodes", cluster(5, a), nil, []string{`^5 nodes form only 1 group of 3.* 1 more node\. .*etcdctl member add`}},
		{"leftover nodes that take shards", cluster(5, a, []uint64{1, 4, 5}, []uint64{2, 3, 4}), nil, nil},
		{"a learner", cluster(4, a), func(c *Cluster) { c.Nodes[3].Eligible = false }, []string{`^n4 is a learner.*etcdctl member promote 4$`}},
		{"no automatic sharding", cluster(6, a), nil, []string{`^no shard is on n4,n5,n6, because automatic sharding is off.*--auto-shard on$`}},
		{"a split is planned", cluster(6, a), func(c *Cluster) { c.loaded(9000) }, nil},
		{"a low load", cluster(9, a), func(c *Cluster) { c.loaded(600) }, []string{`takes 600 writes/s, and is split only from 1000.*--split-load 100$`}},
		{"no load", cluster(6, a), func(c *Cluster) { c.loaded(0) }, []string{`the cluster is idle`}},
		{"an unknown load", cluster(6, a), unsplit(0, func(s *Shard) { s.Measured = false }), []string{`still measuring`}},
		{"no sample yet", cluster(6, a), unsplit(9000, func(*Shard) {}), []string{`still looking for a split key`}},
		{"a hot lock", cluster(6, a), unsplit(600, func(s *Shard) { s.Hot, s.HotIsLock = []byte("/l"), true }), []string{`the lock "/l".*no setting helps`}},
		{"a hot key", cluster(6, a), unsplit(9000, func(s *Shard) { s.Hot = []byte("k") }), []string{`the key "k"`}},
		{"an obstacle", cluster(6, a), unsplit(9000, func(s *Shard) { s.Obstacle = "why" }), []string{`for shard 2: why\. .*latchkey shard split KEY$`}},
		{"an uneven load", cluster(6, a, b), func(c *Cluster) { c.loaded(9000, 1000); c.Auto, c.SystemVoters = false, 3 }, []string{
			`^the groups share the load unevenly, because automatic sharding is off`,
		}},
		{"an operator's moves", cluster(6, a, a), func(c *Cluster) {
			c.SystemVoters, c.RecentFor = 3, 30*time.Minute
			c.Shards[0].Move, c.Shards[1].Move = Move{From: 4, To: 1, Manual: true, Recent: true}, Move{From: 4, To: 1, Manual: true, Recent: true}
		}, []string{`^no shard is on n4,n5,n6, because you have moved shard 2, .* for 30m0s after`}},
		{"cancelled moves", cluster(6, a, a), func(c *Cluster) {
			c.SystemVoters = 3
			c.Shards[0].Move, c.Shards[1].Move = Move{From: 1, To: 4, Cancelled: true, Backoff: true}, Move{From: 1, To: 4, Cancelled: true, Backoff: true}
		}, []string{`because the last move of shard 2 was cancelled`}},
		{"all is well", cluster(9, a, b, c), func(c *Cluster) { c.loaded(900, 900, 900); c.SystemVoters = 5 }, nil},
		{"all members vote", cluster(9, a, b, c), nil, []string{`^all 9 members vote.* only 2 voters at once instead of 4\. .*--system-voters 5$`}},
		{"a cap that costs nothing", cluster(6, a, b), nil, []string{`needs 4 of them\. With 5 voters, it needs 3, .* still survives the loss of 2 voters at once\. To make`}},
		{"a lease for each lock", cluster(6, a, b), func(c *Cluster) {
			c.loaded(900, 900)
			c.SystemVoters, c.Shards[0].UnnamedGrants = 3, 0.3
		}, []string{`reuse each session`}},
	} {
		t.Run(test.name, func(t *testing.T) {
			if test.change != nil {
				test.change(test.c)
			}
			got := Make(test.c).Advice
			if !slices.EqualFunc(got, test.want, func(text, pattern string) bool { return regexp.MustCompile(pattern).MatchString(text) }) {
				t.Errorf("got %q, want %q", got, test.want)
			}
		})
	}
}

// The threshold that the advice names is low enough for all groups.
func TestTheAdvisedThresholdSpreadsTheLoad(t *testing.T) {
	eachSeed(t, 9, []float64{600}, func(m *model) {
		m.SplitLoad = 100 // as in TestAdvice
		m.converge()
		m.wantEven(evenLimit)
	})
}

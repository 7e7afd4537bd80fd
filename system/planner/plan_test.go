package planner

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
)

// cluster returns a settled cluster with factor 3 and healthy, idle shards. Shard IDs count from 2.
func cluster(nodes int, storing ...[]uint64) *Cluster {
	c := &Cluster{Factor: 3, SplitLoad: 1000, SplitBytes: 1 << 20, Settled: true}
	for id := range uint64(nodes) {
		c.Nodes = append(c.Nodes, Node{ID: id + 1, Name: fmt.Sprint("n", id+1), Eligible: true, Up: true, Cores: 2})
	}
	for i, h := range storing {
		c.Shards = append(c.Shards, Shard{
			ID: uint64(i + 2), Start: []byte{byte('a' + i)}, StoringNodes: h, Healthy: h, Leader: h[0], Measured: true,
		})
	}
	return c
}

// down stops a node.
func (c *Cluster) down(id uint64, dead bool) {
	c.Node(id).Up, c.Node(id).Dead = false, dead
	c.heal()
}

// heal derives the leaders and the health of the replicas from the nodes.
func (c *Cluster) heal() {
	for i := range c.Shards {
		s := &c.Shards[i]
		s.Healthy, s.Leader = slices.DeleteFunc(slices.Clone(s.StoringNodes), func(n uint64) bool { return !c.Node(n).Up }), 0
		if len(s.Healthy) > len(s.StoringNodes)/2 {
			s.Leader = s.Healthy[0]
		}
	}
}

func (c *Cluster) drain(id uint64) { c.Node(id).Draining, c.Node(id).Eligible = true, false }

func (c *Cluster) zones(zones string) {
	for i, zone := range zones {
		c.Nodes[i].Zone = string(zone)
	}
}

func (c *Cluster) loaded(loads ...float64) {
	c.Auto = true
	for i, load := range loads {
		c.Shards[i].Load, c.Shards[i].Peak, c.Shards[i].LoadKey = load, load, []byte("m")
		c.Shards[i].Observed, c.Shards[i].AutoSplit = true, i > 0
	}
}

func describe(p Plan) string {
	var lines []string
	for _, s := range p.Steps {
		line := fmt.Sprintf("%s %d", [...]string{"", "move", "cancel", "split", "merge"}[s.Action], s.Shard)
		if s.Key != nil {
			line += " at " + string(s.Key)
		} else {
			line += fmt.Sprintf(" %d>%d", s.From, s.To)
		}
		lines = append(lines, line+": "+s.Reason+when(s.Wait != "", " | "+s.Wait))
	}
	for _, id := range p.Hot {
		lines = append(lines, fmt.Sprint("hot ", id))
	}
	return strings.Join(append(lines, p.Warnings...), "\n")
}

func TestPlans(t *testing.T) {
	a, b := []uint64{1, 2, 3}, []uint64{4, 5, 6}
	two := [][]uint64{a, b}
	for _, test := range []struct {
		name   string
		c      *Cluster
		change func(*Cluster)
		// want has the start of each line, in which * stands for any text.
		want []string
	}{
		{"balanced", cluster(6, a, b, a), nil, nil},
		{"no factor", cluster(3, a, a), func(c *Cluster) { c.Factor = 0; c.down(3, true) }, nil},
		{"a node that is down is not replaced yet", cluster(4, a), func(c *Cluster) { c.down(3, false) }, nil},
		{"a dead node is replaced at once", cluster(4, a), func(c *Cluster) { c.down(3, true); c.Settled = false }, []string{"move 2 3>4: n3 is dead$"}},
		{"no node to repair with", cluster(3, a), func(c *Cluster) { c.down(3, true) }, []string{"only 2 nodes can hold replicas"}},
		{"no repair without a quorum", cluster(5, a), func(c *Cluster) { c.down(2, true); c.down(3, true) }, []string{
			"move 2 2>4*| shard 2 has no leader", "shard 2 is unavailable: it has no quorum without n2,n3;",
		}},
		{"a lost quorum is named at once", cluster(6, a, b), func(c *Cluster) { c.down(5, false); c.down(6, false) }, []string{"shard 3 is unavailable*n5,n6;"}},
		{"an election is no lost quorum", cluster(3, a), func(c *Cluster) { c.down(1, false); c.Shards[0].Leader = 0 }, nil},
		{"the dead replica goes before the draining one", cluster(5, a), func(c *Cluster) { c.drain(1); c.down(3, true) }, []string{"move 2 3>4: n3 is dead$"}},
		{"a repair avoids a node that is down", cluster(5, a), func(c *Cluster) { c.drain(1); c.down(4, false) }, []string{"move 2 1>5: n1 is draining$"}},
		{"a repair avoids a node that is short of space", cluster(5, a), func(c *Cluster) { c.drain(1); c.Nodes[3].Short = true }, []string{"move 2 1>5"}},
		{"a repair keeps the zones", cluster(5, a), func(c *Cluster) { c.zones("abcac"); c.down(3, true) }, []string{"move 2 3>5"}},
		{"a leaving learner", cluster(4, a), func(c *Cluster) {
			c.Shards[0].Learners, c.Nodes[3].Leaving, c.Nodes[3].Eligible = []uint64{4}, true, false
		}, []string{"move 2 4>0: n4 is being removed$"}},
		{"a higher factor", cluster(4, a), func(c *Cluster) { c.Factor = 4 }, []string{"move 2 0>4: the shard has 3 of 4 replicas$"}},
		{"a lower factor", cluster(4, []uint64{1, 2, 3, 4}), nil, []string{"move 2 4>0: the shard has 4 replicas"}},
		{"paused", cluster(4, a), func(c *Cluster) { c.drain(1); c.Paused = true }, []string{"move 2 1>4*| placement is paused"}},
		{
			"a node receives two replicas at a time", cluster(4, a, a, a), func(c *Cluster) { c.drain(1) },
			[]string{"move 2 1>4: n1 is draining$", "move 3 1>4: n1 is draining$", "move 4 1>4*| n4 is receiving"},
		},
		{"zones", cluster(4, a), func(c *Cluster) { c.zones("aabc") }, []string{"move 2 2>4: the replicas can be spread over more zones$"}},
		{"a step that spreads zones may reverse", cluster(4, []uint64{1, 3, 4}), func(c *Cluster) {
			c.zones("abcc")
			c.Shards[0].Move = Move{From: 2, To: 4, Recent: true}
		}, []string{"move 2 *>2: the replicas can be spread over more zones$"}},
		{"a zone repair does not wait", cluster(4, a), func(c *Cluster) { c.zones("aabc"); c.Settled = false }, []string{"move 2 2>4: *more zones$"}},
		{"too few zones", cluster(3, a), func(c *Cluster) { c.zones("aab") }, []string{"the shards on n1,n2,n3 lose their quorum"}},
		{"alignment", cluster(6, a, b, []uint64{1, 2, 4}), nil, []string{"move 4 4>3: the shard belongs on the group n1,n2,n3$"}},
		{"new nodes are filled", cluster(6, a, a), nil, []string{"move 2 2>4: the group n4,n5,n6 has no shard$"}},
		{"new nodes wait for stable members", cluster(6, a, a), func(c *Cluster) { c.Settled = false }, []string{"move 2*| the members"}},
		{"a leftover node", cluster(4, a, a), nil, []string{"move 2 1>4: n4 has no replica$"}},
		{"a half-moved shard goes on", cluster(6, a, []uint64{1, 3, 4}), func(c *Cluster) {
			c.Previous, c.Shards[1].Move = two, Move{From: 2, To: 4, Recent: true}
		}, []string{"move 3 3>5"}},
		{"a running move counts as done", cluster(6, a, a), func(c *Cluster) {
			c.Previous, c.Shards[0].Move = two, Move{From: 2, To: 4, Running: true, Cancellable: true}
		}, nil},
		{"a small imbalance moves nothing", cluster(6, a, a, b, b), func(c *Cluster) { c.loaded(900, 700, 600, 700); c.Auto = false }, nil},
		{"load moves a shard", cluster(6, a, a, b, b), func(c *Cluster) { c.loaded(900, 900, 0, 0); c.Auto = false }, []string{"move 2 2>4", "move 4 5>1"}},
		{"no reversal", cluster(6, a, a, a, b), func(c *Cluster) {
			for i := range 3 {
				c.Shards[i].Move = Move{From: 4, To: 1, Recent: true}
			}
		}, nil},
		{"a move to an empty group may reverse", cluster(6, a, a), func(c *Cluster) {
			c.Shards[0].Move, c.Shards[1].Move = Move{From: 4, To: 1, Recent: true}, Move{From: 5, To: 1, Recent: true}
		}, []string{"move 2 *has no shard$"}},
		{"a repair is undone when the node returns", cluster(6, []uint64{1, 4, 6}, []uint64{3, 4, 5}), func(c *Cluster) {
			c.Shards[1].Move = Move{From: 2, To: 4, Recent: true}
		}, []string{"move 3 4>2: the shard belongs on the group n2,n3,n5$"}},
		{
			"a repair may reverse", cluster(4, a), func(c *Cluster) { c.Shards[0].Move = Move{From: 4, To: 1, Recent: true}; c.down(1, true) },
			[]string{"move 2 1>4: n1 is dead$"},
		},
		{"a manual move stays", cluster(6, a, b, []uint64{1, 2, 4}), func(c *Cluster) { c.Shards[2].Move = Move{From: 3, To: 4, Manual: true, Recent: true} }, nil},
		{"a stuck move is cancelled and blocks no other", cluster(5, a, a), func(c *Cluster) {
			c.drain(1)
			c.Shards[0].Move = Move{From: 1, To: 4, Running: true, Cancellable: true, Stalled: true}
		}, []string{"cancel 2 1>4: the move makes no progress$", "move 3 1>5: n1 is draining$"}},
		{"a cancelled repair tries another node", cluster(5, a), func(c *Cluster) {
			c.drain(1)
			c.Shards[0].Move = Move{From: 1, To: 4, Cancelled: true, Backoff: true}
		}, []string{"move 2 1>5: n1 is draining$"}},
		{"a cancelled repair backs off", cluster(4, a), func(c *Cluster) {
			c.drain(1)
			c.Shards[0].Move = Move{From: 1, To: 4, Cancelled: true, Backoff: true}
		}, []string{"move 2 1>4*| the same move was cancelled"}},

		{"no split without room", cluster(3, a), func(c *Cluster) { c.loaded(9000) }, nil},
		{"no split without the setting", cluster(6, a), func(c *Cluster) { c.loaded(9000); c.Auto = false }, nil},
		{"no split below the threshold", cluster(6, a), func(c *Cluster) { c.loaded(999) }, nil},
		{"a split for new nodes", cluster(6, a), func(c *Cluster) { c.loaded(9000) }, []string{"split 2 at m: the shard takes 9000 of 9000*them$"}},
		{
			"a split comes after moves", cluster(6, a, a), func(c *Cluster) { c.loaded(1000, 7000); c.Shards[1].Needed = true },
			[]string{"move 2", "split 3*| replicas are moving"},
		},
		{"one shard per group", cluster(6, a, b), func(c *Cluster) { c.loaded(9000, 7000) }, nil},
		{"a dead node bars no split for new nodes", cluster(9, a), func(c *Cluster) { c.loaded(9000); c.down(9, true) }, []string{"split 2 at m"}},
		{"no split for leftover nodes", cluster(5, a), func(c *Cluster) { c.loaded(9000) }, nil},
		{"a third for three groups", cluster(9, a), func(c *Cluster) {
			c.loaded(9000)
			c.Shards[0].Cuts = []Cut{{[]byte("c"), 0.2}, {[]byte("f"), 0.34}, {[]byte("m"), 0.5}}
		}, []string{"split 2 at f"}},
		{"a surplus border", cluster(6, a, a, b), func(c *Cluster) { c.loaded(2000, 2000, 4000) }, []string{"merge 3 at b: one group of nodes can carry"}},
		{"the lighter source moves", cluster(6, a, a, b), func(c *Cluster) { c.loaded(4000, 500, 3500) }, []string{"move 3 2>4: the shard will be merged with shard 4$"}},
		{"a border that was needed", cluster(6, a, a, b), func(c *Cluster) { c.loaded(2000, 2000, 4000); c.Shards[1].Needed = true }, nil},
		{"a border for a busy shard", cluster(3, a, a), func(c *Cluster) { c.loaded(2000, 2000); c.Shards[0].PeakBusy = 0.4 }, nil},
		{"a border for a large shard", cluster(3, a, a), func(c *Cluster) { c.loaded(2000, 2000); c.Shards[0].Bytes = 1 << 19 }, nil},
		{
			"busy with idle cores", cluster(3, a), func(c *Cluster) { c.loaded(9000); c.Shards[0].Busy, c.Nodes[0].Cores = 0.8, 8 },
			[]string{"split 2 at m: the shard is applying commands 80%"},
		},
		{"busy without idle cores", cluster(3, a), func(c *Cluster) { c.loaded(9000); c.Shards[0].Busy = 0.8 }, nil},
		{
			"too large", cluster(3, a), func(c *Cluster) { c.loaded(0); c.Shards[0].Bytes, c.Shards[0].SizeKey = 2<<20, []byte("s") },
			[]string{"split 2 at s: the shard holds"},
		},
		{"a hot lock", cluster(6, a), func(c *Cluster) { c.loaded(9000); c.Shards[0].LoadKey, c.Shards[0].Hot = nil, []byte("/l") }, []string{"hot 2"}},
		{
			"an obstacle", cluster(6, a), func(c *Cluster) { c.loaded(9000); c.Shards[0].LoadKey, c.Shards[0].Obstacle = nil, "why" },
			[]string{"shard 2 is loaded but is not split: why"},
		},
		{"a merge", cluster(3, a, a), func(c *Cluster) { c.loaded(100, 100) }, []string{"merge 3 at b*together$"}},
		{"a merge first moves", cluster(6, a, b), func(c *Cluster) { c.loaded(100, 100) }, []string{"move 3 5>1: the shard will be merged with shard 2$"}},
		{"hysteresis", cluster(6, a, b), func(c *Cluster) { c.loaded(100, 100); c.Shards[0].Peak = 150 }, nil},
		{"a young shard is not merged", cluster(3, a, a), func(c *Cluster) { c.loaded(0, 0); c.Shards[0].Observed = false }, nil},
		{"a manual border stays", cluster(3, a, a), func(c *Cluster) { c.loaded(0, 0); c.Shards[1].AutoSplit = false }, nil},
		{"no merge while a node is down", cluster(4, a, a), func(c *Cluster) { c.loaded(0, 0); c.down(4, true) }, nil},
	} {
		t.Run(test.name, func(t *testing.T) {
			if test.change != nil {
				test.change(test.c)
			}
			got := describe(Make(test.c))
			lines := strings.FieldsFunc(got, func(r rune) bool { return r == '\n' })
			if !slices.EqualFunc(lines, test.want, func(line, want string) bool {
				start, rest, _ := strings.Cut(want, "*")
				return strings.HasPrefix(line+"$", start) && strings.Contains(line+"$", rest)
			}) {
				t.Errorf("got\n%s\nwant\n%s", got, strings.Join(test.want, "\n"))
			}
		})
	}
}

func TestUnsafeRequestsAreRejected(t *testing.T) {
	c := cluster(5, []uint64{1, 2, 3}, []uint64{1, 2, 3, 4})
	c.Factor = 2
	c.down(3, false)
	c.down(5, false)
	three := &c.Shards[0]
	for name, test := range map[string]struct {
		err  error
		want string
	}{
		"a move from a node that is down":  {c.CheckMove(three, 3, 4), ""},
		"a move between healthy nodes":     {c.CheckMove(three, 1, 4), ""},
		"a move to a node that is down":    {c.CheckMove(three, 1, 5), "n5 is down"},
		"a drop of a healthy replica":      {c.CheckMove(three, 1, 0), "shard 2 would have no quorum, because its replicas on n3"},
		"a drain with a replacement":       {c.CheckDrain(1), ""},
		"a factor that the nodes can hold": {c.CheckFactor(3), ""},
		"a factor that they cannot":        {c.CheckFactor(4), "3 nodes that can hold replicas are up"},
	} {
		if got := fmt.Sprint(test.err); (test.err == nil) != (test.want == "") || !strings.Contains(got, test.want) {
			t.Errorf("%s: got %v, want %q", name, test.err, test.want)
		}
	}
	c = cluster(4, []uint64{1, 2, 3})
	c.down(4, false)
	if err := c.CheckDrain(1); !errors.Is(err, ErrUnsafe) {
		t.Errorf("a drain without a replacement that is up: got %v", err)
	}
}

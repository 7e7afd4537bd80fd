package leadership

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/diskspace"
)

// voterOf parses a node's traits. Each + is a data shard that it leads.
func voterOf(node uint64, word string) voter {
	is := func(trait string) bool { return strings.Contains(word, trait) }
	v := voter{
		node: node, known: !is("unknown"), draining: is("draining"), declined: is("declined"), distrusted: is("distrusted"), unfit: is("unfit"),
		caughtUp: !is("behind"), responsive: !is("silent"), steady: !is("new"), fast: is("fast"),
		rank: 1 - strings.Count(word, "preferred"), load: shardLoad*strings.Count(word, "+") + strings.Count(word, "oracle"),
	}
	v.Disk.Slow, v.Links.Slow = is("slow"), is("far")
	if is("short") {
		v.Space = diskspace.Short
	}
	return v
}

func TestSuccessors(t *testing.T) {
	// Each word is a node, and node 1 leads.
	for why, cases := range map[reason]map[string][]uint64{
		departure: {
			"ok": nil,
			"ok slow short declined draining distrusted + ok preferred+": {9, 8, 7, 6, 5, 4, 3, 2},
		},
		slowness: {
			"slow fast-draining fast-silent":  {3, 2},
			"slow fast fast-behind":           nil,
			"far fast fast ok":                nil,
			"far fast ok fast fast-preferred": {5, 2, 4},
		},
		improvement: {
			"ok preferred+ preferred ok":                 {3, 2},
			"ok preferred-distrusted preferred-declined": nil,
			"moving preferred":                           nil,
			"preferred-distrusted ok":                    nil,
			"preferred-unfit draining ok":                {3},
			"short-moving draining ok":                   {3, 2},
			"short short slow far unknown behind silent": nil,
		},
		imbalance: {
			"+ + ok":                         nil,
			"++ + ok":                        {3},
			"oracle+ ok +":                   {2},
			"+ oracle":                       nil,
			"++ oracle ok":                   {3, 2},
			"preferred++ ok":                 nil,
			"moving++ ok":                    nil,
			"++ new draining slow far short": nil,
			"++ declined distrusted behind":  nil,
		},
	} {
		for nodes, want := range cases {
			words := strings.Fields(nodes)
			s := shardView{leader: voterOf(1, words[0]), moving: strings.Contains(nodes, "moving")}
			for i, word := range words[1:] {
				s.others = append(s.others, voterOf(uint64(i+2), word))
			}
			if got := successors(s, why); !slices.Equal(got, want) {
				t.Errorf("reason %d, %s: successors %v, want %v", why, nodes, got, want)
			}
		}
	}
}

// All releases campaign in this order. Any other would split votes in a mixed cluster.
func TestTiesRotateByShard(t *testing.T) {
	s := shardView{id: 5, others: []voter{{node: 1}, {node: 2}, {node: 3}, {node: 4}}}
	if got := successors(s, departure); !slices.Equal(got, []uint64{2, 3, 4, 1}) {
		t.Errorf("successors %v", got)
	}
	v := vacancy{shardID: 5, voters: []uint64{1, 2, 3, 4, 5}, lost: 3}
	if got := v.candidates(); !slices.Equal(got, []uint64{2, 4, 5, 1}) {
		t.Errorf("candidates %v", got)
	}
}

// amongNine is a copyset of three nodes in a cluster of nine.
type amongNine struct{ threeNodes }

func (amongNine) Voters() []uint64 { return []uint64{1, 2, 3, 4, 5, 6, 10, 20, 30} }

// Only a shard's own voters can miss its leader, and only they take turns.
func TestFailoverWithinACopyset(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		members := amongNine{threeNodes{10, 20, 30}}
		s := NewElector(ElectorConfig{
			Self: 20, Members: members, Heartbeat: testBeat, Election: testElection,
			Misses: func(_ context.Context, node, _ uint64) (bool, error) {
				return slices.Contains(members.threeNodes[:], node), nil
			},
		})
		seat := newSeat(2, 1)
		caughtUp := s.Start()
		caughtUp()
		s.Follow([]Candidate{seat})
		time.Sleep(testElection + testBeat/2)
		s.Close()
		if len(seat.stood) != 1 {
			t.Errorf("the node campaigned at %v, want once after an election timeout", seat.stood)
		}
	})
}

package faults

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

func TestOutageVictims(t *testing.T) {
	// Each letter names a replica. L is leaving and J is joining.
	shard := func(names string) *latchkeyv1.Shard {
		s := &latchkeyv1.Shard{}
		for _, name := range names {
			s.Replicas = append(s.Replicas, &latchkeyv1.Replica{Name: string(name), Leaving: name == 'L', Joining: name == 'J'})
		}
		return s
	}
	for _, c := range []struct{ system, shards, want string }{
		{"abcde", "abc abd abd acd acd", "bc"},
		{"abcde", "abc abc", ""}, // no shard would be spared
		{"abcd", "abc bcd", ""},  // the system shard would stop
		{"abc", "abc abd acd acd", "bd"},
		{"cde", "abLJ cde", "ab"},
		{"cde", "abcd ace ade bce bde", "ab"}, // half of an even number of voters suffices
	} {
		var shards []*latchkeyv1.Shard
		for names := range strings.FieldsSeq(c.shards) {
			shards = append(shards, shard(names))
		}
		got := outageVictims(shards, shard(c.system), rand.New(rand.NewPCG(1, 1)))
		if slices.Sort(got); strings.Join(got, "") != c.want {
			t.Errorf("system voters %s with %s: victims %q, want %q", c.system, c.shards, got, c.want)
		}
	}
}

func TestOnlyAnOutageExemptsLeases(t *testing.T) {
	leases := []*renewedLease{{served: true}, {served: true, expired: true}, {served: true}, {}}
	leases[2].givenUp.Store(true)
	leases[3].givenUp.Store(true)
	for kind, want := range map[string]survivalCounts{
		CutLink:     {faults: 1, kept: 1, lost: 3},
		ShardOutage: {faults: 1, kept: 1, lost: 2, exempt: 1},
	} {
		var got survivalCounts
		var r Report
		if got.add(&r, kind, leases); got != want || len(r.Violations()) != 1 {
			t.Errorf("%s: %+v with violations %q, want %+v with one", kind, got, r.Violations(), want)
		}
	}
}

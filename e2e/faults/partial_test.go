package faults

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

func TestOutageVictims(t *testing.T) {
	for _, c := range []struct {
		nodes        int
		shards, want string
	}{
		{5, "abc abd abd acd acd", "bc"},
		{5, "abc abc", ""}, // no shard would be spared
		{4, "abc bcd", ""}, // the system shard would stop
	} {
		var shards []*latchkeyv1.Shard
		for names := range strings.FieldsSeq(c.shards) {
			s := &latchkeyv1.Shard{}
			for _, name := range names {
				s.Replicas = append(s.Replicas, &latchkeyv1.Replica{Name: string(name)})
			}
			shards = append(shards, s)
		}
		got := outageVictims(shards, c.nodes, rand.New(rand.NewPCG(1, 1)))
		if slices.Sort(got); strings.Join(got, "") != c.want {
			t.Errorf("%d nodes with %s: victims %q, want %q", c.nodes, c.shards, got, c.want)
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

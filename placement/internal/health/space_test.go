package health

import (
	"strings"
	"testing"

	"github.com/latchkey-db/latchkey/internal/base/diskspace"
	"github.com/latchkey-db/latchkey/placement/vitals"
)

func TestCheckWithFullDisks(t *testing.T) {
	const short, full = diskspace.Short, diskspace.Full
	for name, c := range map[string]struct {
		levels       map[uint64]diskspace.Level
		behind, stop []uint64
		ok           bool
		text         string
	}{
		"stop beside a short node": {map[uint64]diskspace.Level{3: short}, nil, []uint64{2}, true, ""},
		"stop beside a full node":  {map[uint64]diskspace.Level{3: full}, nil, []uint64{2}, false, "first free or add disk space on n3"},
		"stop the full node":       {map[uint64]diskspace.Level{3: full}, nil, []uint64{3}, true, ""},
		"stop one of two":          {map[uint64]diskspace.Level{2: full, 3: full}, nil, []uint64{3}, true, ""},
		"paused replica":           {map[uint64]diskspace.Level{3: full}, []uint64{3}, nil, false, "free or add disk space on n3"},
		"stalled shard":            {map[uint64]diskspace.Level{3: full}, []uint64{1, 2, 3}, nil, false, "free or add disk space on n3"},
	} {
		s := healthy()
		for node, level := range c.levels {
			p := s.Probes[node]
			p.Vitals.Series = make(map[vitals.Metric]map[string]series)
			p.Vitals.Series[vitals.SpaceLevel] = map[string]series{"": {Value: float64(level)}}
			s.Probes[node] = p
		}
		for _, node := range c.behind {
			s.Probes[node].Replicas[2] = Replica{ID: node}
		}
		if got := Check(s, c.stop); got.GetOk() != c.ok || !strings.Contains(got.String(), c.text) {
			t.Errorf("%s: want %v and %q, got %v", name, c.ok, c.text, got)
		}
	}
}

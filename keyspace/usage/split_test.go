package usage

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/latchkey-db/latchkey/router/reports"
)

func TestAdviceSaysWhyThereIsNoKey(t *testing.T) {
	key := reports.Advice{Key: []byte("m")}
	for want, report := range map[string]reports.Shard{
		"no leader":           {Node: 1, Writes: 900, Advice: key, Resigned: true},
		"no leader reports":   {Node: 4, Writes: 900, Advice: key},
		"--split-load is 500": {Node: 1, Writes: 499, Advice: key},
		`the lock "\xff"`:     {Node: 1, Writes: 200, Advice: reports.Advice{Hot: []byte{0xff}, HotIsLock: true}},
		`the key "k"`:         {Node: 1, Writes: 900, Advice: reports.Advice{Hot: []byte("k")}},
		"rising names":        {Node: 1, Writes: 900, Advice: reports.Advice{Obstacle: "rising names"}},
		"retry after 1m0s":    {Node: 1, Writes: 900},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := node(1)
			report.At = time.Now()
			s.c.Shards = func() []Shard { return []Shard{{ID: 2}, {ID: 3, Report: report}} }
			got := s.adviseSplits(1, map[uint64]int64{1: 0})
			if len(got) != 1 || got[0].GetShard() != 3 || got[0].GetKey() != nil || !strings.Contains(got[0].GetReason(), want) {
				t.Errorf("got %v, want only %q for shard 3", got, want)
			}
		})
	}
}

package schedule

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/latchkey-db/latchkey/backup/store"
)

// Fake time starts on Saturday, 2000-01-01.
func TestDailyAndWeeklyRetention(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMemory()
		expectAfter := func(backups uint64, want string) {
			t.Helper()
			for i := range backups {
				c := m.config(i%3, 2)
				c.KeepDaily, c.KeepWeekly = 3, 3
				runFor(time.Second, c)
				time.Sleep(6 * time.Hour)
			}
			clusters, _ := store.Catalog(t.Context(), m)
			var got []string
			for _, e := range clusters[1] {
				got = append(got, time.Unix(e.Started, 0).UTC().Format("Mon2/15"))
			}
			if !slices.Equal(got, strings.Fields(want)) {
				t.Errorf("kept %s, want %s", got, want)
			}
		}
		expectAfter(4*28, "Sun16/18 Sun23/18 Wed26/18 Thu27/18 Fri28/12 Fri28/18")
		time.Sleep(366 * 24 * time.Hour) // an outage or a clock jump
		expectAfter(1, "Sun23/18 Thu27/18 Fri28/18 Mon29/00")
	})
}

func TestDatesDoNotOutrankData(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMemory()
		for i, age := range []time.Duration{-9000 * time.Hour, time.Hour, 2 * time.Hour} {
			m.add(store.ID{Cluster: 1, Sequence: uint64(i), Started: time.Now().Add(-age).Unix()}, m.revision.Add(1))
		}
		c := m.config(1, 1)
		c.KeepDaily = 2
		runFor(time.Second, c)
		m.expect(t, 4, 3, 4)
	})
}

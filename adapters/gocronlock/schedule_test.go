package gocronlock

import (
	"testing"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/jonboulle/clockwork"

	"github.com/latchkey-db/latchkey/internal/test/testbed"
)

var runAfterTransition = gocron.WithDaylightSavingsTimePolicy(gocron.DaylightSavingsTimeRunAfterTransition)

// plannedRuns returns the times at which gocron would start a job.
func plannedRuns(t *testing.T, crontab string, from time.Time, count int) []time.Time {
	t.Helper()
	s, err := gocron.NewScheduler(gocron.WithClock(clockwork.NewFakeClockAt(from)), gocron.WithLocation(from.Location()))
	testbed.Check(t, err)
	defer func() { _ = s.Shutdown() }()
	s.Start()
	job, err := s.NewJob(gocron.CronJob(crontab, false), gocron.NewTask(func() {}), runAfterTransition)
	testbed.Check(t, err)
	runs, err := job.NextRuns(count)
	testbed.Check(t, err)
	return runs
}

// A missing tick would refuse a run. A surplus one would let a late host repeat a run under another name.
func TestTicksAreGocronsRunsWhenDaylightSavingBegins(t *testing.T) {
	const maxDelay = 48 * time.Hour
	for _, tc := range []struct{ crontab, zone, dayBefore string }{
		{"30 2 * * *", "Europe/Berlin", "2030-03-30"},
		{"0 2 * * SUN", "Europe/Berlin", "2030-03-30"},
		{"30 2 * * MON", "Europe/Berlin", "2030-03-30"},
		{"15,45 2 * * *", "Europe/Berlin", "2030-03-30"},
		{"30 1,2 * * *", "Europe/Berlin", "2030-03-30"},
		{"30 2,14 * * *", "Europe/Berlin", "2030-03-30"},
		{"30 2 * * *", "America/New_York", "2030-03-09"},
		{"30 0 * * *", "America/Havana", "2030-03-09"},      // the gap starts at midnight
		{"30 23 * * *", "America/Nuuk", "2030-03-29"},       // the gap ends at midnight
		{"15 2 * * *", "Australia/Lord_Howe", "2030-10-05"}, // the gap lasts 30 minutes
		{"*/20 * * * *", "Australia/Lord_Howe", "2030-10-05"},
	} {
		from := timeIn(t, tc.zone, tc.dayBefore+" 00:00:00").AddDate(0, 0, -1)
		schedule, err := parseCrontab(tc.crontab, from.Location())
		testbed.Check(t, err)
		runs := plannedRuns(t, tc.crontab, from, 200)
		for i, run := range runs[:len(runs)-1] {
			if run.Sub(from) > 4*24*time.Hour {
				break
			}
			latest := run.Add(min(runs[i+1].Sub(run), maxDelay) - time.Minute)
			for _, now := range []time.Time{run.Add(-time.Millisecond), run, latest} {
				if tick := tickAt(schedule, now, maxDelay); !tick.Equal(run) {
					t.Errorf("%q in %s: the tick at %v is %v, want %v", tc.crontab, tc.zone, now, tick, run)
				}
			}
		}
	}
}

package gocronlock

import (
	"fmt"
	"strings"
	"time"

	"github.com/robfig/cron/v3"

	"github.com/latchkey-db/latchkey/client"
)

// maxEarly allows for a timer that fires before its tick, because the wall clock was corrected.
const maxEarly = time.Second

// parseCrontab reads a crontab as gocron does. location, which may be nil, applies if the crontab has no time zone.
func parseCrontab(crontab string, location *time.Location) (*cron.SpecSchedule, error) {
	hasZone := strings.Contains(crontab, "TZ=")
	// The parser panics if no space follows a time zone.
	if hasZone && !strings.Contains(crontab, " ") {
		return nil, fmt.Errorf("%w: Crontab: add a space and a schedule after the time zone in %q", client.ErrOption, crontab)
	}
	parser := cron.NewParser(cron.SecondOptional | cron.Minute | cron.Hour | cron.Dom | cron.Month | cron.Dow | cron.Descriptor)
	parsed, err := parser.Parse(crontab)
	if err != nil {
		return nil, fmt.Errorf("%w: Crontab: %w", client.ErrOption, err)
	}
	schedule, fixed := parsed.(*cron.SpecSchedule)
	if !fixed {
		return nil, fmt.Errorf("%w: the ticks of %q differ between hosts; omit Crontab", client.ErrOption, crontab)
	}
	if !hasZone && location != nil {
		schedule.Location = location
	}
	return schedule, nil
}

// tickAt returns the tick of a run that starts now: the latest within maxDelay, unless the next is imminent. It returns
// the zero time if there is none.
func tickAt(schedule *cron.SpecSchedule, now time.Time, maxDelay time.Duration) time.Time {
	moved := movedTick(schedule, now.Add(maxEarly))
	tickAfter := func(t time.Time) time.Time {
		next := schedule.Next(t)
		if moved.After(t) && moved.Before(next) {
			return moved
		}
		return next
	}
	var latest time.Time
	next := tickAfter(now.Add(-maxDelay))
	for !next.IsZero() && !next.After(now) {
		latest, next = next, tickAfter(next)
	}
	if early := next.Sub(now); !next.IsZero() && early <= maxEarly && early < now.Sub(latest) {
		return next
	}
	return latest
}

// movedTick returns the run that gocron.DaylightSavingsTimeRunAfterTransition adds at the latest clock change before now, or
// the zero time. If the change skips a day's first tick, gocron runs that when it would have been due without the change.
func movedTick(schedule *cron.SpecSchedule, now time.Time) time.Time {
	change, _ := now.In(schedule.Location).ZoneBounds()
	_, oldOffset := change.Add(-time.Second).Zone()
	_, newOffset := change.Zone()
	gap := time.Duration(newOffset-oldOffset) * time.Second

	unchanged := *schedule
	unchanged.Location = time.FixedZone("", oldOffset)
	year, month, day := change.In(unchanged.Location).Date()
	first := unchanged.Next(time.Date(year, month, day, 0, 0, 0, 0, unchanged.Location).Add(-time.Second))
	skipped := !first.Before(change) && first.Before(change.Add(gap))
	// gocron looks only at the time of day of the next regular tick, so it adds no run to a day that has a later tick.
	next := schedule.Next(first).In(schedule.Location)
	if !skipped || next.Format(time.TimeOnly) != first.Format(time.TimeOnly) {
		return time.Time{}
	}
	return first
}

// tickLock returns the name of a tick's lock, which is the same in every time zone.
func tickLock(jobLock string, tick time.Time) string {
	return jobLock + "@" + tick.UTC().Format("20060102T150405Z")
}

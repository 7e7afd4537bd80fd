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
func tickAt(schedule cron.Schedule, now time.Time, maxDelay time.Duration) time.Time {
	var latest time.Time
	next := schedule.Next(now.Add(-maxDelay))
	for !next.IsZero() && !next.After(now) {
		latest, next = next, schedule.Next(next)
	}
	if early := next.Sub(now); !next.IsZero() && early <= maxEarly && early < now.Sub(latest) {
		return next
	}
	return latest
}

// tickLock returns the name of a tick's lock, which is the same in every time zone.
func tickLock(jobLock string, tick time.Time) string {
	return jobLock + "@" + tick.UTC().Format("20060102T150405Z")
}

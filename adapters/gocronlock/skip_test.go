package gocronlock

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/google/uuid"
	"github.com/jonboulle/clockwork"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/internal/test/testbed"
)

// host is a machine whose scheduler has a fake clock.
type host struct {
	*testbed.Host

	t         *testing.T
	clock     *clockwork.FakeClock
	scheduler gocron.Scheduler
	logs      *observer.ObservedLogs
	// outcomes gets nil after a run has released its lock, and the error of a skipped one.
	outcomes chan error
}

func newHost(t *testing.T, c *testbed.Cluster, now time.Time) *host {
	t.Helper()
	core, logs := observer.New(zap.WarnLevel)
	h := &host{Host: c.Host(), t: t, clock: clockwork.NewFakeClockAt(now.Local()), logs: logs, outcomes: make(chan error, 10)}
	// Dial has no setting for the logger, so another client replaces the host's.
	etcd, err := clientv3.New(clientv3.Config{Endpoints: h.Etcd().Endpoints(), Logger: zap.New(core)})
	testbed.Check(t, errors.Join(err, h.Close(t.Context())))
	t.Cleanup(func() { _ = etcd.Close() })
	h.Client = client.New(etcd)
	h.scheduler, err = gocron.NewScheduler(gocron.WithClock(h.clock), gocron.WithLocation(now.Location()))
	testbed.Check(t, err)
	h.scheduler.Start()
	t.Cleanup(func() { _ = h.scheduler.Shutdown() })
	return h
}

func (h *host) add(crontab string, config Config, options ...gocron.JobOption) {
	h.t.Helper()
	l, err := NewLocker(h.Client, config)
	testbed.Check(h.t, err)
	l.now = h.clock.Now
	events := gocron.WithEventListeners(
		gocron.AfterLockError(func(_ uuid.UUID, _ string, err error) { h.outcomes <- err }),
		gocron.AfterJobRuns(func(_ uuid.UUID, job string) { h.outcomes <- l.Grant(job).Release(h.t.Context()) }),
	)
	_, err = h.scheduler.NewJob(gocron.CronJob(crontab, true), gocron.NewTask(func() {}), append(options, gocron.WithDistributedJobLocker(l), events)...)
	testbed.Check(h.t, err)
}

// advance moves the clock past a tick, and returns the outcome of a run.
func (h *host) advance(d time.Duration) error {
	h.t.Helper()
	testbed.Check(h.t, h.clock.BlockUntilContext(h.t.Context(), 1))
	h.clock.Advance(d)
	return testbed.Receive(h.t, h.outcomes)
}

// want checks an outcome and the adapter's log. If logged is empty, the log must be too.
func (h *host) want(got, want error, logged string) {
	h.t.Helper()
	entries := h.logs.FilterMessageSnippet("gocronlock").All()
	var text strings.Builder
	for _, e := range entries {
		fmt.Fprintln(&text, e.Message, e.ContextMap())
	}
	if !errors.Is(got, want) || !strings.Contains(text.String(), logged) || logged == "" && len(entries) > 0 {
		h.t.Errorf("got %v and the log %q, want %v and %q", got, &text, want, logged)
	}
}

// awaitLog waits for a message with the text.
func (h *host) awaitLog(text string) {
	h.t.Helper()
	ctx, cancel := context.WithTimeout(h.t.Context(), harness.LongWait)
	defer cancel()
	testbed.Check(h.t, harness.UntilDone(ctx, func() error {
		if h.logs.FilterMessageSnippet(text).Len() == 0 {
			return fmt.Errorf("the log lacks %q", text)
		}
		return nil
	}))
}

func timeIn(t *testing.T, zone, text string) time.Time {
	t.Helper()
	location, err := time.LoadLocation(zone)
	testbed.Check(t, err)
	at, err := time.ParseInLocation(time.DateTime, text, location)
	testbed.Check(t, err)
	return at
}

func TestCrontabsRunOncePerTick(t *testing.T) {
	t.Parallel()
	c := testbed.Start(t)
	for _, tc := range []struct {
		crontab, zone, first string
		interval             time.Duration
	}{
		{"0 3 * * *", "Europe/Berlin", "2030-03-30 03:00:00", 23 * time.Hour}, // daylight saving time begins
		{"30 9 * * MON-FRI", "Asia/Kathmandu", "2030-01-04 09:30:00", 72 * time.Hour},
		{"*/7 * * * *", "America/St_Johns", "2030-01-01 00:56:00", 4 * time.Minute},
		{"CRON_TZ=UTC @monthly", "Asia/Tokyo", "2030-02-01 09:00:00", 28 * 24 * time.Hour},
	} {
		t.Run(tc.zone, func(t *testing.T) {
			first := timeIn(t, tc.zone, tc.first)
			// Each call starts a host just before a tick. The order of the calls stands for the hosts' clock difference.
			run := func(tick time.Time, delay time.Duration, want error) {
				t.Helper()
				h := newHost(t, c, tick.Add(-time.Second))
				h.add(tc.crontab, Config{Crontab: tc.crontab, Location: first.Location()}, gocron.WithName(tc.zone))
				h.want(h.advance(time.Second+delay), want, "")
			}
			run(first, 0, nil)
			run(first.Add(tc.interval), 3*time.Minute, nil)
			run(first, 3*time.Minute, client.ErrNotAcquired)
			run(first.Add(tc.interval), 0, client.ErrNotAcquired)
		})
	}
}

func TestLockerAcceptsARunThatDaylightSavingMoved(t *testing.T) {
	t.Parallel()
	const crontab = "30 2 * * *"
	c, start := testbed.Start(t), timeIn(t, "Europe/Berlin", "2030-03-30 03:00:00")
	for _, want := range []error{nil, client.ErrNotAcquired} {
		h := newHost(t, c, start)
		h.add(crontab, Config{Crontab: crontab, Location: start.Location()}, gocron.WithName("report"), runAfterTransition)
		h.want(h.advance(timeIn(t, "Europe/Berlin", "2030-03-31 03:30:00").Sub(start)), want, "")
	}
}

func TestLockerLogsASkippedRun(t *testing.T) {
	t.Parallel()
	const daily = "0 3 * * *"
	c, start := testbed.Start(t), timeIn(t, "UTC", "2030-01-01 02:59:59")
	config := Config{Crontab: "CRON_TZ=UTC " + daily}

	t.Run("missing location", func(t *testing.T) {
		h := newHost(t, c, timeIn(t, "Pacific/Marquesas", "2030-01-01 02:59:59"))
		h.add(daily, Config{HoldAtLeast: time.Minute, Crontab: daily})
		h.want(h.advance(time.Second), ErrLate, "set Config.Location")
	})
	for name, config := range map[string]Config{"a crontab": config, "no crontab": {Prefix: "other/", HoldAtLeast: time.Hour}} {
		t.Run("unnamed jobs with "+name, func(t *testing.T) {
			h := newHost(t, c, start)
			h.add(daily, config)
			h.add(daily, config)
			h.want(errors.Join(h.advance(time.Second), testbed.Receive(t, h.outcomes)), ErrOverlap, "gocron.WithName")
		})
	}
	t.Run("earlier run on another host", func(t *testing.T) {
		_, err := c.Host().Acquire(t.Context(), "gocron/slow")
		testbed.Check(t, err)
		h := newHost(t, c, start)
		h.add(daily, config, gocron.WithName("slow"))
		h.want(h.advance(time.Second), ErrOverlap, "an earlier run")
	})
	t.Run("outage", func(t *testing.T) {
		const everySecond = "* * * * * *"
		h := newHost(t, c, start)
		h.add(everySecond, Config{Crontab: everySecond})
		h.Partition()
		h.want(h.advance(time.Second), ErrLate, "too late")
	})
}

func TestElectorSkipsSilentlyOnlyForALeader(t *testing.T) {
	t.Parallel()
	c, ctx := testbed.Start(t), t.Context()
	a, b := newHost(t, c, time.Now()), newHost(t, c, time.Now())
	first := NewElector(a.Client, "e", "same")
	testbed.Check(t, first.IsLeader(ctx)) // a cold start
	second := NewElector(b.Client, "e", "same")
	b.want(second.IsLeader(ctx), ErrNotLeader, "")

	// The second host has skipped a tick, which the first would miss if its scheduler had not started yet.
	a.awaitLog("a recent run may be missing")
	first.Close()
	b.awaitLog("its last runs are missing")
	second.Close()

	a.Partition()
	brief, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
	defer cancel()
	a.want(NewElector(a.Client, "e", "a").IsLeader(brief), ErrNotLeader, "no other host is known to lead")
}

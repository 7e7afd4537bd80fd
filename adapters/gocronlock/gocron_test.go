package gocronlock

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/jonboulle/clockwork"

	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/fence"
	"github.com/latchkey-db/latchkey/internal/test/testbed"
)

func TestMain(m *testing.M) { testbed.Run(m) }

type skewedClock struct {
	clockwork.Clock

	skew time.Duration
}

func (c skewedClock) Now() time.Time { return time.Now().Add(c.skew) }

type jobRun struct {
	host  int
	tick  int64
	token fence.Token
}

func schedule(t *testing.T, crontab string, task func(), options ...gocron.SchedulerOption) {
	t.Helper()
	s, err := gocron.NewScheduler(options...)
	testbed.Check(t, err)
	_, err = s.NewJob(gocron.CronJob(crontab, true), gocron.NewTask(task), gocron.WithName("report"))
	testbed.Check(t, err)
	s.Start()
	t.Cleanup(func() { _ = s.Shutdown() })
}

func TestLockerRunsEachTickOnce(t *testing.T) {
	t.Parallel()
	const crontab = "*/3 * * * * *"
	c, runs := testbed.Start(t), make(chan jobRun, 100)
	hosts := []*testbed.Host{c.Host(), c.Host(), c.Host()}
	for i, h := range hosts {
		clock := skewedClock{clockwork.NewRealClock(), time.Duration(i) * 400 * time.Millisecond}
		l, err := NewLocker(h.Client, Config{HoldAtLeast: 2 * time.Second, Crontab: crontab})
		testbed.Check(t, err)
		l.now = clock.Now
		schedule(t, crontab, func() { runs <- jobRun{i, clock.Now().Unix() / 3, l.Grant("report").Token()} },
			gocron.WithClock(clock), gocron.WithDistributedLocker(l))
	}
	var last jobRun
	for _, fault := range []func(){func() {}, c.FreezeLeader, func() { hosts[last.host].Partition() }} {
		fault()
		for range 2 {
			next := testbed.Receive(t, runs)
			if next.tick <= last.tick || next.token <= last.token {
				t.Fatalf("%+v follows %+v", next, last)
			}
			last = next
		}
	}
}

func TestLockerSkipsALateRun(t *testing.T) {
	t.Parallel()
	l, err := NewLocker(testbed.Start(t).Host().Client, Config{HoldAtLeast: 10 * time.Minute, Crontab: "CRON_TZ=UTC 0 3 * * *"})
	testbed.Check(t, err)
	for job, test := range map[string]struct {
		called, granted time.Duration
		want            error
	}{
		"early":         {-time.Millisecond, 0, nil},
		"in time":       {time.Minute, 4 * time.Minute, nil},
		"paused before": {6 * time.Minute, 6 * time.Minute, ErrLate},
		"paused during": {0, 6 * time.Minute, ErrLate},
	} {
		l.now = func() time.Time {
			tick := time.Date(2030, 1, 1, 3, 0, 0, 0, time.UTC)
			if holders, _ := l.client.Holders(t.Context(), "gocron/"+job); len(holders) > 0 {
				return tick.Add(test.granted)
			}
			return tick.Add(test.called)
		}
		if _, err := l.Lock(t.Context(), job); !errors.Is(err, test.want) || (l.Grant(job) == nil) != (err != nil) {
			t.Errorf("%s: got %v and the grant %v, want %v", job, err, l.Grant(job), test.want)
		}
	}
}

func TestInvalidConfig(t *testing.T) {
	for _, config := range []Config{
		{},
		{HoldAtLeast: time.Second, MaxDelay: time.Second},
		{HoldAtLeast: time.Second, Crontab: "daily"},
		{HoldAtLeast: time.Second, Crontab: "@every 5s"},
		{HoldAtLeast: time.Second, Crontab: "TZ=UTC"},
		{HoldAtLeast: time.Second, Crontab: "CRON_TZ=UTC\t@daily"},
	} {
		if _, err := NewLocker(nil, config); !errors.Is(err, client.ErrOption) {
			t.Errorf("%+v: got %v", config, err)
		}
	}
}

func TestElectorRunsJobsOnTheLeader(t *testing.T) {
	t.Parallel()
	c, runs := testbed.Start(t), make(chan jobRun, 1000)
	hosts := []*testbed.Host{c.Host(), c.Host(), c.Host()}
	electors := make([]*Elector, len(hosts))
	for i, h := range hosts {
		electors[i] = NewElector(h.Client, "scheduler", fmt.Sprint(i))
		schedule(t, "* * * * * *", func() { runs <- jobRun{host: i, token: electors[i].Token()} }, gocron.WithDistributedElector(electors[i]))
	}
	leader := testbed.Receive(t, runs)
	c.FreezeLeader()
	for range client.DefaultTTL/time.Second + 1 {
		if next := testbed.Receive(t, runs); next != leader {
			t.Fatalf("%+v ran while %+v led", next, leader)
		}
	}
	for _, depose := range []func(){func() { electors[leader.host].Close() }, func() { hosts[leader.host].Partition() }} {
		depose()
		next := leader
		for next.host == leader.host {
			next = testbed.Receive(t, runs)
		}
		if err := electors[leader.host].IsLeader(t.Context()); err == nil || next.token <= leader.token {
			t.Fatalf("%+v follows %+v, which reports %v", next, leader, err)
		}
		leader = next
	}
}

// A job may still be running, because gocron does not tell an elector when it ends.
func TestClosingTheClientDoesNotResignTheElector(t *testing.T) {
	t.Parallel()
	c := testbed.Start(t)
	h, observer := c.Host(), c.Host()
	elector := NewElector(h.Client, "scheduler", "a")
	token, err := elector.Wait(t.Context())
	testbed.Check(t, err)
	testbed.Check(t, h.Close(t.Context()))
	if leader, err := observer.Leader(t.Context(), "scheduler"); leader.Token != token {
		t.Errorf("the leader is %+v, %v; want token %v", leader, err, token)
	}
	if err := elector.IsLeader(t.Context()); !errors.Is(err, client.ErrClosed) {
		t.Errorf("a further run got %v", err)
	}
}

func TestRecipeIsTheExample(t *testing.T) {
	testbed.CheckRecipe(t, "gocronlock", "docs/develop/jobs.md")
}

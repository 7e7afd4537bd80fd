package gocronlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/robfig/cron/v3"

	"github.com/latchkey-db/latchkey/client"
)

// ErrLate skips a run that could not start within Config.MaxDelay, because another host may have done it.
var ErrLate = errors.New("gocronlock: the run is too late to start")

// Config configures a Locker. Only HoldAtLeast is required.
type Config struct {
	// Prefix and the job's name form the lock's name. The default is "gocron/".
	Prefix string
	// HoldAtLeast is the shortest time between two starts of a job. It must be at least MaxDelay plus the hosts' clock
	// difference. If it exceeds the job's interval minus those two, a late run can cost the next tick.
	HoldAtLeast time.Duration
	// MaxDelay is how late a run may start. The default is half of HoldAtLeast.
	MaxDelay time.Duration
	// Crontab is the expression of the gocron.CronJob, in local time unless it starts with CRON_TZ=. gocron does not tell
	// a locker when a run was due. Without Crontab, the delay counts from the call of Lock, so a paused host can repeat a tick.
	// With it, RunNow fails between ticks.
	Crontab string
	// Options apply to each acquire, such as client.HoldAtMost.
	Options []client.Option
}

// Locker runs a job on the first host that tries. The others skip the run with client.ErrNotAcquired, which
// gocron.AfterLockError reports like every other error. It is safe for concurrent use.
type Locker struct {
	client   *client.Client
	prefix   string
	maxDelay time.Duration
	options  []client.Option
	// schedule is nil without a crontab.
	schedule cron.Schedule
	now      func() time.Time
	// running maps the name of each job between Lock and Unlock to its *client.Grant, or to nil during the acquire.
	running sync.Map
}

var _ gocron.Locker = (*Locker)(nil)

// NewLocker returns a Locker. An invalid configuration is a client.ErrOption.
func NewLocker(c *client.Client, config Config) (*Locker, error) {
	l := &Locker{
		client: c, prefix: cmp.Or(config.Prefix, "gocron/"), maxDelay: cmp.Or(config.MaxDelay, config.HoldAtLeast/2), now: time.Now,
		options: append([]client.Option{client.HoldAtLeast(config.HoldAtLeast)}, config.Options...),
	}
	if l.maxDelay <= 0 || l.maxDelay >= config.HoldAtLeast {
		return nil, fmt.Errorf("%w: set HoldAtLeast, and keep MaxDelay between 0 and that", client.ErrOption)
	}
	if config.Crontab == "" {
		return l, nil
	}
	// The parser panics if no space follows a time zone.
	if strings.Contains(config.Crontab, "TZ=") && !strings.Contains(config.Crontab, " ") {
		return nil, fmt.Errorf("%w: Crontab: add a space and a schedule after the time zone in %q", client.ErrOption, config.Crontab)
	}
	var err error
	parser := cron.NewParser(cron.SecondOptional | cron.Minute | cron.Hour | cron.Dom | cron.Month | cron.Dow | cron.Descriptor)
	if l.schedule, err = parser.Parse(config.Crontab); err != nil {
		return nil, fmt.Errorf("%w: Crontab: %w", client.ErrOption, err)
	}
	if _, fixed := l.schedule.(*cron.SpecSchedule); !fixed {
		return nil, fmt.Errorf("%w: the ticks of %q differ between hosts; omit Crontab", client.ErrOption, config.Crontab)
	}
	return l, nil
}

// Lock tries to acquire a job's lock.
func (l *Locker) Lock(ctx context.Context, job string) (gocron.Lock, error) {
	// An earlier run that has lost its lock must not see a newer grant.
	if _, busy := l.running.LoadOrStore(job, nil); busy {
		return nil, client.ErrNotAcquired
	}
	g, err := l.acquire(ctx, l.prefix+job)
	if err != nil {
		l.running.Delete(job)
		return nil, err
	}
	l.running.Store(job, g)
	return &run{l, job, g}, nil
}

// maxEarly allows for a timer that fires before its tick, because the wall clock was corrected.
const maxEarly = time.Second

func (l *Locker) acquire(ctx context.Context, name string) (*client.Grant, error) {
	due := l.now()
	if l.schedule != nil {
		due = l.schedule.Next(due.Add(-l.maxDelay))
	}
	early := due.Sub(l.now())
	if early > maxEarly {
		return nil, ErrLate
	}
	ctx, cancel := context.WithTimeoutCause(ctx, early+l.maxDelay, ErrLate)
	defer cancel()
	select {
	case <-time.After(early):
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	g, err := l.client.TryAcquire(ctx, name, l.options...)
	if err == nil && l.now().Sub(due) > l.maxDelay {
		_ = g.Release(ctx) // after an error, the release continues in the background
		return nil, ErrLate
	}
	return g, err
}

// Grant returns the grant of a running job, or nil. gocron does not stop a job that loses its lock, so the job should use
// the grant's Context and Token.
func (l *Locker) Grant(job string) *client.Grant {
	value, _ := l.running.Load(job)
	g, _ := value.(*client.Grant)
	return g
}

// run is the lock of one run of a job.
type run struct {
	locker *Locker
	job    string
	grant  *client.Grant
}

// Unlock releases the lock. The server keeps the rest of the minimum.
func (r *run) Unlock(ctx context.Context) error {
	r.locker.running.CompareAndDelete(r.job, r.grant)
	return r.grant.Release(ctx)
}

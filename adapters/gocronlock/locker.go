package gocronlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/robfig/cron/v3"

	"github.com/latchkey-db/latchkey/client"
)

// Reasons for a skipped run that may not have run on any host. The Locker logs them.
var (
	// ErrLate skips a run that could not start within Config.MaxDelay of its tick, or before the next tick.
	ErrLate = errors.New("gocronlock: the run is too late to start")
	// ErrOverlap skips a run because of an earlier run, or of another job with the same name. It also matches
	// client.ErrNotAcquired.
	ErrOverlap = fmt.Errorf("%w: an earlier run or a job with the same name has it; give each job its own gocron.WithName", client.ErrNotAcquired)
)

// defaultMaxDelay applies without HoldAtLeast.
const defaultMaxDelay = 30 * time.Minute

// Config configures a Locker. It needs Crontab or HoldAtLeast.
type Config struct {
	// Prefix and the job's name form the lock's name. The default is "gocron/".
	Prefix string
	// HoldAtLeast is the shortest time between two starts of a job. It must be at least MaxDelay plus the hosts' clock
	// difference. If it exceeds the job's interval minus those two, a late run can cost the next tick.
	//
	// With Crontab, leave it zero on all hosts. Each tick then has its own lock, and clocks may differ by MaxDelay.
	HoldAtLeast time.Duration
	// MaxDelay is how late a run may start. The default is half of HoldAtLeast, or else 30 minutes.
	MaxDelay time.Duration
	// Crontab is the expression of the gocron.CronJob. gocron does not tell a locker when a run was due. Without Crontab,
	// the delay counts from the call of Lock, so a paused host can repeat a tick. With it, RunNow fails between ticks.
	Crontab string
	// Options apply to each acquire of the job's lock, such as client.HoldAtMost.
	Options []client.Option
	// Location is the scheduler's gocron.WithLocation. The default is local time. CRON_TZ= in Crontab overrides it.
	Location *time.Location
}

// Locker runs a job on the first host that tries. The others skip the run with client.ErrNotAcquired. Every other skip
// is written to the logger of the client's Etcd. gocron.AfterLockError gets both kinds. It is safe for concurrent use.
type Locker struct {
	client            *client.Client
	prefix            string
	minimum, maxDelay time.Duration
	options           []client.Option
	// schedule is nil without a crontab.
	schedule *cron.SpecSchedule
	now      func() time.Time
	// running maps the name of each job between Lock and Unlock to its *client.Grant, or to nil during the acquire.
	running sync.Map
}

var _ gocron.Locker = (*Locker)(nil)

// NewLocker returns a Locker. An invalid configuration is a client.ErrOption.
func NewLocker(c *client.Client, config Config) (*Locker, error) {
	l := &Locker{
		client: c, prefix: cmp.Or(config.Prefix, "gocron/"), options: slices.Clone(config.Options), now: time.Now,
		minimum: config.HoldAtLeast, maxDelay: cmp.Or(config.MaxDelay, config.HoldAtLeast/2, defaultMaxDelay),
	}
	switch {
	case l.minimum < 0 || l.maxDelay < 0:
		return nil, fmt.Errorf("%w: HoldAtLeast and MaxDelay must not be negative", client.ErrOption)
	case l.minimum > 0 && l.maxDelay >= l.minimum:
		return nil, fmt.Errorf("%w: MaxDelay must be below HoldAtLeast", client.ErrOption)
	case l.minimum == 0 && config.Crontab == "":
		return nil, fmt.Errorf("%w: set Crontab or HoldAtLeast", client.ErrOption)
	case config.Crontab == "":
		return l, nil
	}
	var err error
	if l.schedule, err = parseCrontab(config.Crontab, config.Location); err != nil {
		return nil, err
	}
	return l, nil
}

// Lock tries to acquire a job's lock.
func (l *Locker) Lock(ctx context.Context, job string) (gocron.Lock, error) {
	g, err := l.begin(ctx, job)
	if err == nil {
		return &run{l, job, g}, nil
	}
	if errors.Is(err, ErrOverlap) || !errors.Is(err, client.ErrNotAcquired) {
		l.client.Etcd().GetLogger().Sugar().Errorw("gocronlock: skipped a run", "job", job, "error", err)
	}
	return nil, err
}

func (l *Locker) begin(ctx context.Context, job string) (*client.Grant, error) {
	// An earlier run that has lost its lock must not see a newer grant.
	if _, busy := l.running.LoadOrStore(job, nil); busy {
		return nil, ErrOverlap
	}
	g, err := l.acquire(ctx, l.prefix+job)
	if err != nil {
		l.running.Delete(job)
		return nil, err
	}
	l.running.Store(job, g)
	return g, nil
}

func (l *Locker) acquire(ctx context.Context, name string) (*client.Grant, error) {
	now := l.now()
	if l.schedule == nil {
		ctx, cancel := context.WithTimeoutCause(ctx, l.maxDelay, ErrLate)
		defer cancel()
		return l.acquireOnTime(ctx, name, now)
	}
	tick := tickAt(l.schedule, now, l.maxDelay)
	if tick.IsZero() {
		return nil, fmt.Errorf("%w: Crontab has no tick in the last %v in time zone %v; if the scheduler uses another, set Config.Location",
			ErrLate, l.maxDelay, l.schedule.Location)
	}
	// gocron silently drops the ticks that pass while Lock blocks.
	untilNext := l.schedule.Next(tick).Sub(now)
	ctx, cancel := context.WithTimeoutCause(ctx, min(tick.Add(l.maxDelay).Sub(now), untilNext-untilNext/10), ErrLate)
	defer cancel()
	select {
	case <-time.After(tick.Sub(now)):
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	if l.minimum > 0 {
		return l.acquireOnTime(ctx, name, tick)
	}
	if err := l.claim(ctx, name, tick); err != nil {
		return nil, err
	}
	g, err := l.acquireOnTime(ctx, name, tick)
	if errors.Is(err, client.ErrNotAcquired) {
		return nil, ErrOverlap
	}
	return g, err
}

// claim keeps other hosts from running a tick, until they would be too late for it.
func (l *Locker) claim(ctx context.Context, name string, tick time.Time) error {
	g, err := tryAcquire(ctx, l.client, tickLock(name, tick), 2*l.maxDelay)
	if err != nil {
		return err
	}
	// On etcd, the release waits for the minimum. After an error, the lease expires.
	go func() { _ = g.Release(context.WithoutCancel(ctx)) }()
	return nil
}

// acquireOnTime acquires the job's own lock, which prevents overlapping runs and has the fencing token.
func (l *Locker) acquireOnTime(ctx context.Context, name string, due time.Time) (*client.Grant, error) {
	g, err := tryAcquire(ctx, l.client, name, l.minimum, l.options...)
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

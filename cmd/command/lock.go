package command

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/cmd/command/job"
	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/client/hedge"
	"github.com/latchkey-db/latchkey/lock"
)

// tokenVariable is where the program that runs under a lock finds its fencing token.
const tokenVariable = "LATCHKEY_FENCING_TOKEN"

const lockHelp = `Acquire a lock, run COMMAND, and exit with its exit status.

The lock is held until COMMAND and all of its descendants have exited. If the lease
cannot be renewed, they receive SIGTERM, and then SIGKILL before the lease expires.
The fencing token is in ` + tokenVariable + `.
Without -- and COMMAND, print the token and hold the lock until interrupted.

The exit status is 75 if the lock is still busy after --wait or waiting would
deadlock, 2 for invalid arguments, and 1 for a lost lock or any other failure.`

// lockFlags are those of the command lock.
type lockFlags struct {
	connection

	ttl, wait   time.Duration
	holdAtLeast time.Duration
	holdAtMost  time.Duration
	killAfter   time.Duration
	metadata    string
	shared      bool
	standby     bool
	daemon      bool
	permits, of int
	client      string
	name        string
	program     []string
	// job runs the program. It is nil if there is none.
	job job.Job
	// ended is when the job ended, or zero if it has not run. killedBy is the signal that killed its program, or 0.
	ended    time.Time
	killedBy syscall.Signal
}

func lockCommand(s Streams) *cobra.Command {
	f := new(lockFlags)
	cmd := &cobra.Command{
		Use: "lock NAME [flags] [-- COMMAND [ARGUMENT...]]", Short: "Run a command while holding a lock", Long: lockHelp,
		Args: f.parse,
		RunE: func(cmd *cobra.Command, _ []string) error {
			code, err := f.run(cmd.Context(), s)
			if sig := f.fatalSignal(cmd.Context(), err); sig != 0 {
				return &signalError{sig, &exitError{128 + int(sig), withoutCode(err)}}
			}
			if code != 0 {
				return &exitError{code, err}
			}
			return withoutCode(err)
		},
	}
	f.register(cmd, s.Environ)
	set := cmd.Flags()
	set.DurationVar(&f.ttl, "ttl", 10*time.Second, "time to live of the lease, rounded up to whole seconds")
	set.DurationVar(&f.wait, "wait", -time.Second, "maximum wait for a busy lock; 0 tries once, negative waits forever")
	set.BoolVar(&f.shared, "shared", false, "acquire the lock in shared mode")
	set.BoolVar(&f.standby, "standby", false, "expect a long wait, as for a spare leader, so that it raises no alert")
	set.IntVar(&f.permits, "permits", 0, "number of semaphore permits to acquire; requires --of")
	set.IntVar(&f.of, "of", 0, "capacity of the semaphore")
	set.StringVar(&f.client, "client", "", "client `ID`; enables deadlock detection")
	set.StringVar(&f.metadata, "metadata", "", "`text` to store with the lock (default \"host=HOST pid=PID\")")
	set.DurationVar(&f.holdAtLeast, "hold-at-least", 0, "keep the lock unavailable this long even if COMMAND exits earlier")
	set.DurationVar(&f.holdAtMost, "hold-at-most", 0, "terminate COMMAND and give up the lock after this long")
	set.DurationVar(&f.killAfter, "kill-after", 0, "kill COMMAND this long after SIGINT, SIGTERM or --hold-at-most")
	set.BoolVar(&f.daemon, "daemon", false, "release the lock when COMMAND itself exits, and leave its descendants running")
	return cmd
}

// parse reads the positional arguments and validates the flags.
func (f *lockFlags) parse(cmd *cobra.Command, args []string) error {
	dash := cmd.ArgsLenAtDash()
	if dash >= 0 {
		args, f.program = args[:dash], args[dash:]
	}
	semaphore := f.permits != 0 || f.of != 0
	switch {
	case len(args) == 0 || args[0] == "":
		return fmt.Errorf("the lock has no name; %w", errUsage)
	case len(args) > 1:
		return fmt.Errorf("unexpected argument %q: put the command after --; %w", args[1], errUsage)
	case dash >= 0 && (len(f.program) == 0 || f.program[0] == ""):
		return fmt.Errorf("no command after --: add one, or omit -- to hold the lock until interrupted; %w", errUsage)
	case f.ttl < client.MinTTL:
		return fmt.Errorf("--ttl must be at least %v; %w", client.MinTTL, errUsage)
	case f.ttl > lock.MaxTTL:
		return fmt.Errorf("--ttl must be at most %d days; %w", lock.MaxTTL/day, errUsage)
	case f.holdAtLeast < 0 || f.killAfter < 0:
		return fmt.Errorf("--hold-at-least and --kill-after must not be negative; %w", errUsage)
	case f.holdAtMost != 0 && f.holdAtMost < f.holdAtLeast:
		return fmt.Errorf("--hold-at-most must not be negative or below --hold-at-least; %w", errUsage)
	case len(f.program) == 0 && (f.holdAtLeast > 0 || f.killAfter > 0 || f.daemon):
		return fmt.Errorf("--daemon, --hold-at-least and --kill-after require a command; %w", errUsage)
	case semaphore && f.shared:
		return fmt.Errorf("--shared cannot be combined with --permits or --of; %w", errUsage)
	case semaphore && (f.permits < 1 || f.permits > f.of || f.of > math.MaxInt32):
		return errSemaphore
	}
	if !cmd.Flags().Changed("metadata") {
		host, _ := os.Hostname() // the process ID is useful without it
		f.metadata = fmt.Sprintf("host=%s pid=%d", host, os.Getpid())
	}
	f.name = args[0]
	return nil
}

func (f *lockFlags) run(ctx context.Context, s Streams) (code int, err error) {
	etcd, err := f.open(ctx)
	if err != nil {
		return 0, err
	}
	defer func() { _ = etcd.Close() }()
	if len(f.program) > 0 {
		// The next holder waits for neither the start nor the exit of the job's watchdog.
		f.job = job.New(job.Options{
			Daemon: f.daemon, Waiting: func(process string, interrupted bool) { f.explainWait(s, process, interrupted) },
		})
		defer f.job.Close()
	}
	c := client.New(etcd)
	session, err := f.openSession(ctx, c)
	if err != nil {
		return f.acquireFailure(ctx, c, err)
	}
	grant, err := f.acquire(ctx, c, session)
	if err != nil {
		code, err = f.acquireFailure(ctx, c, err)
		if f.holdAtLeast == 0 || code != 0 {
			f.release(ctx, etcd, session, nil)
			return code, err
		}
		// The server may have started a minimum, which outlasts the lease. Close lifts it.
		closing, cancel := f.bounded(context.WithoutCancel(ctx))
		defer cancel()
		return 0, withUnliftedMinimum(err, session.Close(closing))
	}
	defer f.release(ctx, etcd, session, grant)
	if code, err = f.use(ctx, session, grant, s); err != nil {
		if f.holdAtLeast > 0 && errors.As(err, new(notStartedError)) {
			err = withUnliftedMinimum(err, f.liftMinimum(ctx, etcd, grant))
		}
		return code, err
	}
	if f.taken(ctx, etcd, session, grant) {
		return exitFailed, fmt.Errorf("lost lock %q: %w", grant.Name(), client.ErrTaken)
	}
	return code, nil
}

// boundedByLease returns a context for one request, which ignores signals and ends before the lease can expire.
func (f *lockFlags) boundedByLease(ctx context.Context, session *client.Session) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(ctx), min(f.commandTimeout, session.Left()))
}

// release ends the session. grant is nil if the acquire has failed. If no server responds, the lease expires.
func (f *lockFlags) release(ctx context.Context, etcd *clientv3.Client, session *client.Session, grant *client.Grant) {
	ctx, cancel := f.boundedByLease(ctx, session)
	defer cancel()
	if grant == nil || grant.ReleaseDelay() == 0 {
		_ = session.Close(ctx)
		return
	}
	// A signal or failure ends a minimum that the server does not keep. Close would wait for it.
	_, _ = hedge.Do(ctx, new(hedge.Pacer), func(ctx context.Context) (*clientv3.LeaseRevokeResponse, error) {
		return etcd.Revoke(ctx, session.ID())
	})
}

// liftMinimum lets another host run a job that has not started here.
func (f *lockFlags) liftMinimum(ctx context.Context, etcd *clientv3.Client, grant *client.Grant) error {
	ctx, cancel := f.bounded(context.WithoutCancel(ctx))
	defer cancel()
	_, err := latchkeyv1.NewLocksClient(etcd.ActiveConnection()).ForceRelease(ctx, &latchkeyv1.ForceReleaseRequest{
		LockKey: f.name, FencingToken: int64(grant.Token()), Reason: "the command did not start",
	})
	if status.Code(err) == codes.Unimplemented {
		return nil // etcd keeps no minimum
	}
	return err
}

// taken reports whether the lock was force-released, which the grant's watch may not have seen yet. Without
// a response it reports false. The read ends before the lease can, so an expiry is not mistaken for a loss.
func (f *lockFlags) taken(ctx context.Context, kv clientv3.KV, session *client.Session, grant *client.Grant) bool {
	ctx, cancel := f.boundedByLease(ctx, session)
	defer cancel()
	resp, err := hedge.Do(ctx, new(hedge.Pacer), func(ctx context.Context) (*clientv3.GetResponse, error) { return kv.Get(ctx, grant.Key()) })
	return err == nil && (len(resp.Kvs) == 0 || resp.Kvs[0].CreateRevision != int64(grant.Token()))
}

// use runs the program under the lock, or holds the lock until a signal if there is no program.
func (f *lockFlags) use(ctx context.Context, session *client.Session, grant *client.Grant, s Streams) (code int, err error) {
	// client.HoldAtMost would release the lock while the program is still running.
	var limit <-chan time.Time
	if f.holdAtMost > 0 {
		limit = time.After(f.holdAtMost)
	}
	if len(f.program) == 0 {
		_, _ = fmt.Fprintln(s.Out, grant.Token()) // nobody may listen
		if err = hold(ctx, grant, limit); err == nil && ctx.Err() == nil {
			err = fmt.Errorf("lost lock %q: %w", grant.Name(), errHoldLimit)
		}
		return 0, err
	}
	if code, err = f.runUnder(ctx, session, grant, limit, s); err != nil || grant.ReleaseDelay() == 0 {
		return code, err
	}
	if f.holdAtLeast > lock.MaxMinimum {
		_, _ = fmt.Fprintf(s.Err, "latchkey lock: waiting for --hold-at-least, because it exceeds the server's limit of %d days\n", lock.MaxMinimum/day)
	}
	if err := hold(ctx, grant, time.After(grant.ReleaseDelay())); err != nil {
		return exitFailed, err
	}
	return code, nil
}

// hold keeps the lock until a signal arrives or until fires. It returns an error if the lock is lost first.
func hold(ctx context.Context, grant *client.Grant, until <-chan time.Time) error {
	select {
	case <-ctx.Done():
	case <-until:
	case <-grant.Context().Done():
		return fmt.Errorf("lost lock %q: %w", grant.Name(), grant.Lost())
	}
	return nil
}

func (f *lockFlags) openSession(ctx context.Context, c *client.Client) (*client.Session, error) {
	ctx, cancel := f.bounded(ctx)
	defer cancel()
	c.TrustCluster(f.surveyed.Load())
	session, err := c.OpenFor(ctx, f.ttl, f.name)
	if err != nil {
		return nil, cmp.Or(context.Cause(ctx), err)
	}
	session.SetStopTime(session.TTL() / graceParts)
	return session, nil
}

func (f *lockFlags) acquire(ctx context.Context, c *client.Client, session *client.Session) (*client.Grant, error) {
	opts := []client.Option{client.As(f.client), client.Metadata(f.metadata), client.HoldAtLeast(f.holdAtLeast)}
	if f.shared {
		opts = append(opts, client.Shared())
	}
	if f.standby {
		opts = append(opts, client.Standby())
	}
	if f.permits != 0 || f.of != 0 {
		opts = append(opts, client.Permits(f.permits, f.of))
	}
	if f.wait == 0 {
		ctx, cancel := f.bounded(ctx)
		defer cancel()
		return session.TryAcquire(ctx, f.name, opts...)
	}
	var limiting sync.WaitGroup
	defer limiting.Wait()
	ctx, giveUp := context.WithCancelCause(ctx)
	defer giveUp(nil)
	if f.wait > 0 {
		limiting.Go(func() {
			if timing.Sleep(ctx, f.wait) {
				giveUp(f.confirmBusy(ctx, c, session))
			}
		})
	}
	return session.Acquire(ctx, f.name, opts...)
}

package command

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/latchkey-db/latchkey/client"
)

// tokenVariable is where the program that runs under a lock finds its fencing token.
const tokenVariable = "LATCHKEY_FENCING_TOKEN"

const lockHelp = `Acquire a lock, run COMMAND, and exit with its exit status.

COMMAND finds the fencing token in ` + tokenVariable + `. If the lease cannot
be renewed, COMMAND receives SIGTERM, and then SIGKILL before the lease expires.
Without COMMAND, print the token and hold the lock until interrupted.

The exit status is 75 if the lock was not acquired in time or waiting would
deadlock, 2 for invalid arguments, and 1 for a lost lock or any other failure.`

// lockFlags are those of the command lock.
type lockFlags struct {
	connection

	ttl, wait   time.Duration
	shared      bool
	permits, of int
	client      string
	name        string
	program     []string
}

func lockCommand(s Streams) *cobra.Command {
	f := new(lockFlags)
	cmd := &cobra.Command{
		Use: "lock NAME [flags] [-- COMMAND [ARGUMENT...]]", Short: "Run a command while holding a lock", Long: lockHelp,
		Args: f.parse,
		RunE: func(cmd *cobra.Command, _ []string) error {
			code, err := f.run(cmd.Context(), s)
			if code != 0 {
				return &exitError{code, err}
			}
			return withoutCode(err)
		},
	}
	f.register(cmd, s.Environ)
	set := cmd.Flags()
	set.DurationVar(&f.ttl, "ttl", 10*time.Second, "time to live of the lease, rounded up to whole seconds")
	set.DurationVar(&f.wait, "wait", -time.Second, "maximum wait for the lock; 0 tries once, negative waits forever")
	set.BoolVar(&f.shared, "shared", false, "acquire the lock in shared mode")
	set.IntVar(&f.permits, "permits", 0, "number of semaphore permits to acquire; requires --of")
	set.IntVar(&f.of, "of", 0, "capacity of the semaphore")
	set.StringVar(&f.client, "client", "", "client `ID`; enables deadlock detection")
	return cmd
}

// parse reads the positional arguments and validates the flags.
func (f *lockFlags) parse(cmd *cobra.Command, args []string) error {
	if at := cmd.ArgsLenAtDash(); at >= 0 {
		args, f.program = args[:at], args[at:]
	}
	switch {
	case len(args) == 0 || args[0] == "":
		return fmt.Errorf("the lock has no name; %w", errUsage)
	case len(args) > 1:
		return fmt.Errorf("unexpected argument %q: put the command after --; %w", args[1], errUsage)
	case f.ttl < client.MinTTL:
		return fmt.Errorf("--ttl must be at least %v; %w", client.MinTTL, errUsage)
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
	session, err := f.openSession(ctx, client.New(etcd))
	if err != nil {
		return 0, err
	}
	defer func() {
		// Where no server answers the lease ends by itself.
		closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), min(f.commandTimeout, session.Left()))
		defer cancel()
		_ = session.Close(closing)
	}()
	grant, err := f.acquire(ctx, session)
	if errors.Is(err, client.ErrNotAcquired) || errors.Is(err, errNotInTime) || errors.As(err, new(*client.DeadlockError)) {
		return exitNotAcquired, err
	}
	if err != nil {
		return 0, err
	}
	if len(f.program) == 0 {
		_, _ = fmt.Fprintln(s.Out, grant.Token()) // nobody may listen
		select {
		case <-ctx.Done():
			return 0, nil
		case <-grant.Context().Done():
			return 0, grant.Lost()
		}
	}
	return runUnder(ctx, session, grant, f.program, s)
}

func (f *lockFlags) openSession(ctx context.Context, c *client.Client) (*client.Session, error) {
	ctx, cancel := f.bounded(ctx)
	defer cancel()
	session, err := c.Open(ctx, f.ttl)
	if err != nil && context.Cause(ctx) != nil {
		err = context.Cause(ctx)
	}
	return session, err
}

var errNotInTime = errors.New("the lock was not free in time")

func (f *lockFlags) acquire(ctx context.Context, session *client.Session) (*client.Grant, error) {
	opts := []client.Option{client.As(f.client)}
	if f.shared {
		opts = append(opts, client.Shared())
	}
	if f.permits != 0 || f.of != 0 {
		opts = append(opts, client.Permits(f.permits, f.of))
	}
	if f.wait == 0 {
		ctx, cancel := f.bounded(ctx)
		defer cancel()
		return session.TryAcquire(ctx, f.name, opts...)
	}
	if f.wait > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, f.wait, errNotInTime)
		defer cancel()
	}
	return session.Acquire(ctx, f.name, opts...)
}

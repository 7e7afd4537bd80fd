package command

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/client/hedge"
)

// inspector runs the subcommands of latchkey locks.
type inspector struct {
	connection

	json      bool
	byWait    bool
	byWaiters bool
	holder    string
	limit     int
	from      int64
	reason    string
	token     int64

	locks    latchkeyv1.LocksClient
	expiries latchkeyv1.ExpiriesClient
	kv       pb.KVClient
	out      *printer
	notes    io.Writer
}

func locksCommand(s Streams) *cobra.Command {
	in := new(inspector)
	locks := &cobra.Command{Use: "locks", Short: "Inspect and force-release locks"}
	in.register(locks, s.Environ)
	locks.PersistentFlags().BoolVar(&in.json, "json", false, "print the HTTP API's JSON, one lock or event per line")
	show := &cobra.Command{
		Use: "show NAME", Short: "Show the holders and waiters of a lock in queue order",
		Args: arguments(1, 1), RunE: in.connected(s, in.show), ValidArgsFunction: cobra.NoFileCompletions,
	}
	watch := &cobra.Command{
		Use: "watch NAME", Short: "Print the events of a lock until interrupted",
		PreRun: func(*cobra.Command, []string) { in.keepAlive = cmp.Or(in.keepAlive, watchKeepAlive) },
		Args:   arguments(1, 1), RunE: in.connected(s, in.watch), ValidArgsFunction: cobra.NoFileCompletions,
	}
	watch.Flags().Int64Var(&in.from, "from", 0, "start at this `revision` instead of the current state")
	force := &cobra.Command{
		Use: "force-release NAME TOKEN", Short: "Remove the holder, waiter, lock delay or minimum hold of a token",
		Args: cobra.MatchAll(arguments(2, 2), in.parseToken), RunE: in.connected(s, in.forceRelease), ValidArgsFunction: cobra.NoFileCompletions,
	}
	force.Flags().StringVar(&in.reason, "reason", "", "reason to report to watchers")
	return group(locks, in.listCommand(s), show, in.expiredCommand(s), watch, force)
}

// connected wraps a subcommand with the setup of its client and printer.
func (in *inspector) connected(s Streams, run func(context.Context, []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		etcd, err := in.open(cmd.Context())
		if err != nil {
			return err
		}
		defer func() { _ = etcd.Close() }()
		in.locks, in.out = latchkeyv1.NewLocksClient(etcd.ActiveConnection()), newPrinter(s.Out, in.json)
		in.expiries = latchkeyv1.NewExpiriesClient(etcd.ActiveConnection())
		in.kv, in.notes = pb.NewKVClient(etcd.ActiveConnection()), s.Err
		return errors.Join(withoutCode(run(cmd.Context(), args)), in.out.flush())
	}
}

func (in *inspector) show(ctx context.Context, args []string) error {
	l, err := in.request(ctx, func(ctx context.Context) (*latchkeyv1.Lock, error) {
		return in.locks.Get(ctx, &latchkeyv1.GetRequest{LockKey: args[0], Details: true}, anySize)
	})
	if err != nil {
		return err
	}
	in.out.lock(l)
	if len(l.GetHolders()) == 0 && l.GetFormerHolder() == nil {
		return in.remark("The lock has no holder. To see whether it has expired, run latchkey locks expired.")
	}
	return nil
}

// remark explains a table on standard error, after it.
func (in *inspector) remark(format string, args ...any) error {
	err := in.out.flush()
	if err == nil && !in.json {
		_, _ = fmt.Fprintf(in.notes, format+"\n", args...) // the result is complete without it
	}
	return err
}

func (in *inspector) parseToken(_ *cobra.Command, args []string) (err error) {
	if in.token, err = strconv.ParseInt(args[1], 10, 64); err != nil || in.token <= 0 {
		return fmt.Errorf("invalid token %q: expected a positive decimal number; %w", args[1], errUsage)
	}
	return nil
}

// forceRelease reads the lock first, which waits for a working node. The write is not hedged: a
// duplicate would report that the token is unknown.
func (in *inspector) forceRelease(ctx context.Context, args []string) error {
	_, err := in.request(ctx, func(ctx context.Context) (*latchkeyv1.ValidateResponse, error) {
		return in.locks.Validate(ctx, &latchkeyv1.ValidateRequest{LockKey: args[0], FencingToken: in.token}, anySize)
	})
	if errors.Is(err, errNoAnswer) {
		return err
	}
	ctx, cancel := in.bounded(ctx)
	defer cancel()
	_, err = in.locks.ForceRelease(ctx, &latchkeyv1.ForceReleaseRequest{LockKey: args[0], FencingToken: in.token, Reason: in.reason})
	if hedge.Transient(err) {
		return fmt.Errorf("the outcome is unknown; check with latchkey locks show: %w", withoutCode(err))
	}
	return err
}

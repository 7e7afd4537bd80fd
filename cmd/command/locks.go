package command

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/client/hedge"
)

// inspector runs the subcommands of latchkey locks.
type inspector struct {
	connection

	json      bool
	byWaiters bool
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
	ls := &cobra.Command{
		Use: "ls [PREFIX]", Aliases: []string{"list"}, Short: "List held locks with their holders and number of waiters",
		Args: arguments(0, 1), RunE: in.connected(s, in.list), ValidArgsFunction: cobra.NoFileCompletions,
	}
	ls.Flags().BoolVar(&in.byWaiters, "by-waiters", false, "list the locks with the most waiters first")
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
	return group(locks, ls, show, in.expiredCommand(s), watch, force)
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

// pageSize is the largest page that the server returns.
const pageSize = 1000

// list prints the locks. It sorts by waiters itself, which reads each lock once and lists it once although its waiters change.
func (in *inspector) list(ctx context.Context, args []string) error {
	var prefix, cursor string
	if len(args) > 0 {
		prefix = args[0]
	}
	var locks []*latchkeyv1.LockSummary
	for first := true; ; {
		page, err := in.page(ctx, &latchkeyv1.ListRequest{Prefix: prefix, Cursor: cursor, Limit: pageSize, Values: true})
		if errors.Is(rpctypes.Error(err), rpctypes.ErrPermissionDenied) {
			return fmt.Errorf("%w; pass a prefix that you may read, as in latchkey locks ls jobs/", withoutCode(err))
		}
		if err != nil {
			return err
		}
		locks, cursor = append(locks, page.Locks...), page.Cursor
		if in.byWaiters {
			if cursor != "" {
				continue
			}
			slices.SortStableFunc(locks, func(a, b *latchkeyv1.LockSummary) int { return cmp.Compare(b.Waiters, a.Waiters) })
		}
		if first {
			in.out.columns("LOCK", "HOLDERS", "TOKEN", "WAITERS", "METADATA")
		}
		if err := in.printSummaries(locks); err != nil || cursor == "" {
			return err
		}
		locks, first = nil, false
	}
}

// printSummaries flushes after each page's worth of locks, which bounds the printer's buffer.
func (in *inspector) printSummaries(locks []*latchkeyv1.LockSummary) error {
	for page := range slices.Chunk(locks, pageSize) {
		for _, l := range page {
			in.out.summary(l)
		}
		if err := in.out.flush(); err != nil {
			return err
		}
	}
	return nil
}

// page requests one page, for which the server may scan all keys under the prefix. Counting them needs the same shards, but is quick.
func (in *inspector) page(ctx context.Context, r *latchkeyv1.ListRequest) (*latchkeyv1.ListResponse, error) {
	progress := showProgress(in.notes)
	defer progress.stop()
	progress.set("searching the keys for locks")
	keys := clientv3.OpGet(r.GetPrefix(), clientv3.WithPrefix())
	count := func(ctx context.Context) (*pb.RangeResponse, error) {
		return in.kv.Range(ctx, &pb.RangeRequest{Key: keys.KeyBytes(), RangeEnd: keys.RangeBytes(), CountOnly: true})
	}
	return in.longRequest(ctx, count, func(ctx context.Context) (*latchkeyv1.ListResponse, error) {
		return in.locks.List(ctx, r, anySize)
	})
}

func (in *inspector) show(ctx context.Context, args []string) error {
	l, err := in.request(ctx, func(ctx context.Context) (*latchkeyv1.Lock, error) {
		return in.locks.Get(ctx, &latchkeyv1.GetRequest{LockKey: args[0], Details: true}, anySize)
	})
	if err != nil {
		return err
	}
	in.out.lock(l)
	if len(l.GetHolders()) == 0 {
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

package command

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/spf13/cobra"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

const (
	// pageSize is the largest page that the server returns.
	pageSize = 1000
	// longestWaits is the default limit of a list by wait, so that its first row stays on the screen.
	longestWaits = 20
)

var errCannotSortByWait = errors.New("the node runs an older release, which cannot sort by wait; " +
	"pass an upgraded node in --endpoints, or use --by-waiters")

func (in *inspector) listCommand(s Streams) *cobra.Command {
	cmd := &cobra.Command{
		Use: "ls [PREFIX]", Aliases: []string{"list"}, Short: "List locks with their holders, and how long they are held and awaited",
		Args: cobra.MatchAll(arguments(0, 1), in.readListFlags), RunE: in.connected(s, in.list), ValidArgsFunction: cobra.NoFileCompletions,
	}
	cmd.Flags().BoolVar(&in.byWait, "by-wait", false, "list the locks with the longest wait first; standbys do not count")
	cmd.Flags().BoolVar(&in.byWaiters, "by-waiters", false, "list the locks with the most waiters first")
	cmd.Flags().StringVar(&in.holder, "holder", "", "list only locks whose holder has this `text` in its name or metadata")
	cmd.Flags().IntVar(&in.limit, "limit", 0, fmt.Sprintf("list at most this many locks, or all if 0; with --by-wait, the default is %d", longestWaits))
	return cmd
}

func (in *inspector) readListFlags(cmd *cobra.Command, _ []string) error {
	if in.limit < 0 {
		return fmt.Errorf("--limit must not be negative; %w", errUsage)
	}
	if in.byWait && !cmd.Flags().Changed("limit") {
		in.limit = longestWaits
	}
	if in.byWait && in.byWaiters {
		return fmt.Errorf("--by-wait cannot be combined with --by-waiters; %w", errUsage)
	}
	return nil
}

// list prints the locks. It sorts by waiters itself, which reads each lock once and lists it once although its waiters change.
// The server sorts by wait. Only the first page gets details, because they can take a second for each page.
func (in *inspector) list(ctx context.Context, args []string) error {
	var prefix, cursor string
	if len(args) > 0 {
		prefix = args[0]
	}
	var locks []*latchkeyv1.LockSummary
	listed := make(map[string]bool)
	left, size := cmp.Or(in.limit, math.MaxInt), pageSize
	if !in.byWaiters {
		size = min(size, left)
	}
	for first := true; ; {
		page, err := in.page(ctx, &latchkeyv1.ListRequest{
			Prefix: prefix, Cursor: cursor, Limit: int32(size), ByWait: in.byWait, Holder: in.holder, Values: true, Details: cursor == "",
		})
		switch {
		case errors.Is(rpctypes.Error(err), rpctypes.ErrPermissionDenied):
			return fmt.Errorf("%w; pass a prefix that you may read, as in latchkey locks ls jobs/", withoutCode(err))
		case err != nil:
			return err
		case in.byWait && !page.GetByWait():
			return errCannotSortByWait
		}
		locks, cursor = append(locks, page.Locks...), page.Cursor
		if in.byWait {
			locks = withoutRepeats(locks, listed)
		}
		if in.byWaiters {
			if cursor != "" {
				continue
			}
			slices.SortStableFunc(locks, func(a, b *latchkeyv1.LockSummary) int { return cmp.Compare(b.Waiters, a.Waiters) })
		}
		if first {
			in.out.columns("LOCK", "HOLDERS", "TOKEN", "WAITERS", "HELD", "AWAITED", "METADATA")
		}
		if err := in.printSummaries(locks[:min(len(locks), left)]); err != nil {
			return err
		}
		left -= len(locks)
		if left < 0 || left == 0 && cursor != "" {
			_, _ = fmt.Fprintf(in.notes, "These are the first %d locks. To list all, pass --limit 0.\n", in.limit)
		}
		if left <= 0 || cursor == "" {
			return nil
		}
		locks, first = nil, false
	}
}

// withoutRepeats drops the locks of earlier pages, and adds the others to listed. A lock moves to a later page of a list by
// wait if its oldest waiter leaves.
func withoutRepeats(locks []*latchkeyv1.LockSummary, listed map[string]bool) []*latchkeyv1.LockSummary {
	locks = slices.DeleteFunc(locks, func(l *latchkeyv1.LockSummary) bool { return listed[l.GetLockKey()] })
	for _, l := range locks {
		listed[l.GetLockKey()] = true
	}
	return locks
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

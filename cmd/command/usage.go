package command

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/api/admin"
	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/keyspace/usage"
)

const usageHelp = `.

The keys under PREFIX are grouped up to their next "/" or ":". Pass a listed prefix
to look inside it. The scan is paced and may take up to four minutes, regardless
of --command-timeout. Warnings on standard error name missing nodes and shards.

Without PREFIX and --writes-only, the command also suggests a split key for each of
the busiest shards, or says why there is none.`

// usageRanker runs latchkey usage.
type usageRanker struct {
	sharder

	query latchkeyv1.GetUsageRequest
	since time.Duration
	// target has the flags that direct a suggested command to the same cluster.
	target []string
}

func usageCommand(s Streams) *cobra.Command {
	u := &usageRanker{notes: s.Err}
	u.keepAlive = watchKeepAlive // detects a node that dies during the scan
	cmd := &cobra.Command{
		Use: "usage [PREFIX]", Short: "Rank prefixes by stored bytes, rank prefixes and users by recent writes, and suggest split keys",
		Args: cobra.MatchAll(arguments(0, 1), u.parseKeys), ValidArgsFunction: cobra.NoFileCompletions,
		RunE: func(cmd *cobra.Command, _ []string) error {
			u.target = targetFlags(cmd.Flags())
			return u.run(cmd.Context(), s)
		},
	}
	cmd.Long = cmd.Short + usageHelp
	u.register(cmd, s.Environ)
	flags := cmd.Flags()
	flags.BoolVar(&u.json, "json", false, "print the HTTP API's JSON")
	flags.BoolVar(&u.hex, "hex", false, "read and print prefixes in hexadecimal")
	flags.DurationVar(&u.since, "since", time.Hour, "how far back writes count, up to 24h")
	flags.Int64Var(&u.query.Limit, "limit", 10, "rows per ranking, up to 100")
	flags.BoolVar(&u.query.ByCount, "by-count", false, "rank by the number of keys, versions and writes instead of bytes")
	flags.BoolVar(&u.query.WritesOnly, "writes-only", false, "skip the scan of the store")
	return cmd
}

func (u *usageRanker) run(ctx context.Context, s Streams) error {
	u.query.WindowSeconds = int64(math.Ceil(u.since.Seconds()))
	if len(u.keys) > 0 {
		u.query.Prefix = u.keys[0]
	}
	etcd, err := u.open(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = etcd.Close() }()
	progress := showProgress(s.Err)
	progress.set("scanning the store, which may take up to four minutes")
	if u.query.WritesOnly {
		progress.set("waiting for the nodes' counts of writes")
	}
	report, err := u.fetch(ctx, latchkeyv1.NewUsageClient(etcd.ActiveConnection()))
	progress.stop()
	if err != nil {
		return explainShardError(err)
	}
	u.out = newPrinter(s.Out, u.json)
	if u.json {
		u.out.encode(admin.UsageOf(report))
		return u.out.flush()
	}
	if !u.query.WritesOnly {
		u.ranking("Live data", "PREFIX", "KEYS", report.GetLive())
		u.ranking("History", "PREFIX", "VERSIONS", report.GetHistory())
	}
	title := fmt.Sprint("Writes in the last ", time.Duration(report.GetWindowSeconds())*time.Second)
	u.ranking(title, "PREFIX", "WRITES", report.GetWrites())
	u.ranking(title+", by user", "USER", "WRITES", report.GetUsers())
	u.showSplits(report.GetSplits(), u.splitsItself(ctx, latchkeyv1.NewPlacementClient(etcd.ActiveConnection()), report.GetSplits()))
	err = u.out.flush()
	for _, warning := range report.GetWarnings() {
		u.note("warning: " + escape(warning))
	}
	u.suggestSegment(report)
	return err
}

// suggestSegment suggests hog/ for hog if such keys exist, because writes are counted only under whole segments.
func (u *usageRanker) suggestSegment(report *latchkeyv1.UsageReport) {
	prefix := string(u.query.GetPrefix())
	if u.hex || prefix == "" || strings.TrimRight(prefix, "/:") != prefix {
		return
	}
	for _, row := range slices.Concat(report.GetLive().GetRows(), report.GetHistory().GetRows()) {
		if name := string(row.GetName()); strings.HasPrefix(name, prefix+"/") || strings.HasPrefix(name, prefix+":") {
			u.note(fmt.Sprintf("the prefix lacks its separator; try: latchkey usage %q", name[:len(prefix)+1]))
			return
		}
	}
}

// fetch never hedges the scan. A concurrent request for only the writes ends it promptly if the cluster is unreachable.
func (u *usageRanker) fetch(ctx context.Context, calls latchkeyv1.UsageClient) (*latchkeyv1.UsageReport, error) {
	quick := proto.CloneOf(&u.query)
	quick.WritesOnly = true
	u.commandTimeout += usage.NodeTimeout // the server waits this long for a frozen member
	writes := func(ctx context.Context) (*latchkeyv1.UsageReport, error) { return calls.GetUsage(ctx, quick) }
	if u.query.WritesOnly {
		return u.request(ctx, writes)
	}
	ctx, cancel := context.WithTimeout(ctx, usage.Timeout+u.commandTimeout)
	defer cancel()
	var report *latchkeyv1.UsageReport
	both, ctx := errgroup.WithContext(ctx)
	both.Go(func() error {
		_, err := u.request(ctx, writes)
		return err
	})
	both.Go(func() (err error) {
		report, err = calls.GetUsage(ctx, &u.query, grpc.WaitForReady(true))
		return err
	})
	err := both.Wait()
	return report, err
}

func (u *usageRanker) ranking(title, subject, unit string, r *latchkeyv1.UsageRanking) {
	if r.GetEstimated() {
		title += " (lower bounds: too many names to track)"
	}
	u.out.row(title)
	u.out.columns(subject, "BYTES", unit)
	size, count := r.GetBytes(), r.GetCount()
	for _, row := range r.GetRows() {
		name := fmt.Sprintf("%q", row.GetName())
		if len(row.GetName()) == 0 {
			name = "(no user)"
		} else if u.hex && subject == "PREFIX" {
			name = fmt.Sprintf("%x", row.GetName())
		}
		u.out.row(name, byteSize(row.GetBytes()), row.GetCount())
		size, count = size-row.GetBytes(), count-row.GetCount()
	}
	if count > 0 {
		u.out.row("(others)", byteSize(size), count)
	}
	u.out.row()
}

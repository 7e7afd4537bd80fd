package command

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/latchkey-db/latchkey/api/admin"
	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/format/quota"
)

// quotaAdmin runs the subcommands of latchkey quota.
type quotaAdmin struct {
	sharder

	// limits are those that the flags of quota set give.
	limits latchkeyv1.SetQuotaRequest
}

type quotaList = latchkeyv1.QuotaList

const quotaSetHelp = `.

Limits without a flag keep their values, and 0 lifts a limit. A write must satisfy
the quotas of all prefixes of its key. Deletes, releases and renewals are never
rejected.

The lock metrics are labeled by the prefixes of the quotas. --long-wait rejects
nothing, so use it to name a prefix for monitoring without limiting it.`

func quotaCommand(s Streams) *cobra.Command {
	q := &quotaAdmin{notes: s.Err}
	parent := &cobra.Command{Use: "quota", Short: "Limit and monitor the keys and locks under key prefixes"}
	q.register(parent, s.Environ)
	parent.PersistentFlags().BoolVar(&q.json, "json", false, "print the HTTP API's JSON")
	parent.PersistentFlags().BoolVar(&q.hex, "hex", false, "read and print prefixes in hexadecimal")
	command := func(use, short string, args int, run func(context.Context) (*quotaList, error)) *cobra.Command {
		return &cobra.Command{
			Use: use, Short: short, Args: cobra.MatchAll(arguments(args, args), q.parseKeys), RunE: q.shown(s, run), ValidArgsFunction: cobra.NoFileCompletions,
		}
	}
	list := command("list", "List the quotas with their usage", 0, q.listQuotas)
	list.Aliases = []string{"ls"}
	set := command("set PREFIX", "Create or change the quota of a prefix", 1, q.set)
	set.Long, set.PreRunE = set.Short+quotaSetHelp, q.limitFlags(set.Flags())
	return group(parent, list, set, command("remove PREFIX", "Remove the quota of a prefix, and keep its keys", 1, q.remove))
}

// limitFlags registers the flags of quota set, and returns the function that reads them.
func (q *quotaAdmin) limitFlags(flags *pflag.FlagSet) func(*cobra.Command, []string) error {
	size := flags.String("bytes", "", "total `size` of the current keys and values, such as 100MiB")
	keys := flags.Int64("keys", 0, "number of keys; each holder and waiter of a lock has one")
	rate := flags.Int64("writes-per-second", 0, "puts per second through all nodes together")
	logOnly := flags.Bool("log-only", false, "log writes over a limit instead of rejecting them; --log-only=false enforces")
	wait := flags.String("long-wait", "", "`duration` of a wait after which monitoring reports a lock, or off (default 1m)")
	return func(*cobra.Command, []string) error {
		maxBytes, err := humanize.ParseBytes(*size)
		if flags.Changed("bytes") && (err != nil || maxBytes > math.MaxInt64) {
			return fmt.Errorf("invalid --bytes %q: give a size such as 100MiB; %w", *size, errUsage)
		}
		waitMs, err := parseLongWait(*wait)
		if flags.Changed("long-wait") && err != nil {
			return err
		}
		r := &q.limits
		r.LongWaitMs = given(flags, "long-wait", waitMs)
		r.MaxBytes, r.MaxKeys = given(flags, "bytes", int64(min(maxBytes, math.MaxInt64))), given(flags, "keys", *keys)
		r.MaxWritesPerSecond, r.LogOnly = given(flags, "writes-per-second", *rate), given(flags, "log-only", *logOnly)
		if r.String() == "" {
			return fmt.Errorf("give --bytes, --keys, --writes-per-second, --log-only or --long-wait; %w", errUsage)
		}
		return nil
	}
}

// parseLongWait returns the milliseconds of --long-wait.
func parseLongWait(text string) (int64, error) {
	if text == "off" {
		return quota.NeverLong, nil
	}
	wait, err := time.ParseDuration(text)
	if err != nil || wait != 0 && wait < time.Second {
		return 0, fmt.Errorf("invalid --long-wait %q: give off, or at least a second in the units s, m or h, such as 90s or 24h; %w", text, errUsage)
	}
	return wait.Milliseconds(), nil
}

// longWaitText is the inverse of parseLongWait.
func longWaitText(ms int64) string {
	if ms == quota.NeverLong {
		return "off"
	}
	return (time.Duration(ms) * time.Millisecond).String()
}

// shown wraps a subcommand with the setup of its client, and prints the list that it returns.
func (q *quotaAdmin) shown(s Streams, run func(context.Context) (*quotaList, error)) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, _ []string) error {
		return q.withClient(cmd.Context(), s, func(ctx context.Context) error {
			list, err := run(ctx)
			switch {
			case status.Code(err) == codes.NotFound:
				return errors.New("no quota has this prefix; see latchkey quota list")
			case err != nil:
				return explainShardError(err)
			case q.json:
				q.out.encode(admin.QuotasOf(list))
				return q.out.flush()
			}
			return q.show(list)
		})
	}
}

func (q *quotaAdmin) listQuotas(ctx context.Context) (*quotaList, error) {
	return q.current(ctx, func(ctx context.Context) (*quotaList, error) {
		return q.quotas.ListQuotas(ctx, new(latchkeyv1.ListQuotasRequest), anySize)
	})
}

func (q *quotaAdmin) set(ctx context.Context) (*quotaList, error) {
	q.limits.Prefix = q.keys[0]
	list, err := q.change(ctx, func(ctx context.Context) (*quotaList, error) { return q.quotas.SetQuota(ctx, &q.limits, anySize) })
	ignored := func(u *latchkeyv1.Quota) bool { return bytes.Equal(u.GetPrefix(), q.keys[0]) && u.GetLongWaitMs() == 0 }
	if q.limits.GetLongWaitMs() != 0 && slices.ContainsFunc(list.GetQuotas(), ignored) {
		return nil, errors.New("the node has ignored --long-wait, because it runs release 1.3; upgrade all nodes first")
	}
	return list, err
}

func (q *quotaAdmin) remove(ctx context.Context) (*quotaList, error) {
	return q.change(ctx, func(ctx context.Context) (*quotaList, error) {
		return q.quotas.RemoveQuota(ctx, &latchkeyv1.RemoveQuotaRequest{Prefix: q.keys[0]}, anySize)
	})
}

// change sends a request once, so that no duplicate can undo a later change.
func (q *quotaAdmin) change(ctx context.Context, send func(context.Context) (*quotaList, error)) (*quotaList, error) {
	return q.once(ctx, "the change may have been made; check with latchkey quota list", func() (*quotaList, error) {
		ctx, cancel := q.bounded(ctx)
		defer cancel()
		return send(ctx)
	})
}

// usageCells returns the columns from BYTES to MODE of a quota.
func usageCells(u *latchkeyv1.Quota) []any {
	if max(u.GetMaxBytes(), u.GetMaxKeys(), u.GetMaxWritesPerSecond()) == 0 {
		return []any{"-", "-", "-", "-"} // its usage is not measured
	}
	limit := func(n int64, text string) string {
		if n == 0 {
			return ""
		}
		return " of " + text
	}
	count := func(n int64) string { return strconv.FormatInt(n, 10) }
	mode := "enforce"
	if u.GetLogOnly() {
		mode = "log-only"
	}
	return []any{
		byteSize(u.GetBytes()) + limit(u.GetMaxBytes(), byteSize(u.GetMaxBytes())),
		count(u.GetKeys()) + limit(u.GetMaxKeys(), count(u.GetMaxKeys())),
		fmt.Sprintf("%.0f", u.GetWritesPerSecond()) + limit(u.GetMaxWritesPerSecond(), count(u.GetMaxWritesPerSecond())),
		mode,
	}
}

func (q *quotaAdmin) show(list *quotaList) error {
	incomplete := false
	q.out.columns("PREFIX", "BYTES", "KEYS", "WRITES/S", "MODE", "LONG WAIT")
	for _, u := range list.GetQuotas() {
		prefix, wait := fmt.Sprintf("%q", u.GetPrefix()), "default"
		if q.hex {
			prefix = fmt.Sprintf("%x", u.GetPrefix())
		}
		if u.GetLongWaitMs() != 0 {
			wait = longWaitText(u.GetLongWaitMs())
		}
		incomplete = incomplete || u.GetIncomplete()
		q.out.row(slices.Concat([]any{prefix}, usageCells(u), []any{wait})...)
	}
	err := q.out.flush()
	if list.GetStale() {
		q.note("warning: the node could not reach a quorum, so these quotas may be out of date")
	}
	if incomplete {
		q.note("warning: a shard did not respond, so the usage may be incomplete")
	}
	return err
}

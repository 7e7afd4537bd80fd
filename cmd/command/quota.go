package command

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strconv"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/latchkey-db/latchkey/api/admin"
	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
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
rejected.`

func quotaCommand(s Streams) *cobra.Command {
	q := &quotaAdmin{notes: s.Err}
	quota := &cobra.Command{Use: "quota", Short: "Limit the bytes, keys and writes per second under key prefixes"}
	q.register(quota, s.Environ)
	quota.PersistentFlags().BoolVar(&q.json, "json", false, "print the HTTP API's JSON")
	quota.PersistentFlags().BoolVar(&q.hex, "hex", false, "read and print prefixes in hexadecimal")
	command := func(use, short string, args int, run func(context.Context) (*quotaList, error)) *cobra.Command {
		return &cobra.Command{
			Use: use, Short: short, Args: cobra.MatchAll(arguments(args, args), q.parseKeys), RunE: q.shown(s, run), ValidArgsFunction: cobra.NoFileCompletions,
		}
	}
	list := command("list", "List the quotas with their usage", 0, q.listQuotas)
	list.Aliases = []string{"ls"}
	set := command("set PREFIX", "Create or change the quota of a prefix", 1, q.set)
	set.Long, set.PreRunE = set.Short+quotaSetHelp, q.limitFlags(set.Flags())
	return group(quota, list, set, command("remove PREFIX", "Remove the quota of a prefix, and keep its keys", 1, q.remove))
}

// limitFlags registers the flags of quota set, and returns the function that reads them.
func (q *quotaAdmin) limitFlags(flags *pflag.FlagSet) func(*cobra.Command, []string) error {
	size := flags.String("bytes", "", "total `size` of the current keys and values, such as 100MiB")
	keys := flags.Int64("keys", 0, "number of keys; each holder and waiter of a lock has one")
	rate := flags.Int64("writes-per-second", 0, "puts per second through all nodes together")
	logOnly := flags.Bool("log-only", false, "log writes over a limit instead of rejecting them; --log-only=false enforces")
	return func(*cobra.Command, []string) error {
		bytes, err := humanize.ParseBytes(*size)
		if flags.Changed("bytes") && (err != nil || bytes > math.MaxInt64) {
			return fmt.Errorf("invalid --bytes %q: give a size such as 100MiB; %w", *size, errUsage)
		}
		r := &q.limits
		r.MaxBytes, r.MaxKeys = given(flags, "bytes", int64(min(bytes, math.MaxInt64))), given(flags, "keys", *keys)
		r.MaxWritesPerSecond, r.LogOnly = given(flags, "writes-per-second", *rate), given(flags, "log-only", *logOnly)
		if r.String() == "" {
			return fmt.Errorf("give --bytes, --keys, --writes-per-second or --log-only; %w", errUsage)
		}
		return nil
	}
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
	return q.change(ctx, func(ctx context.Context) (*quotaList, error) { return q.quotas.SetQuota(ctx, &q.limits, anySize) })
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

func (q *quotaAdmin) show(list *quotaList) error {
	limit := func(n int64, text string) string {
		if n == 0 {
			return ""
		}
		return " of " + text
	}
	count := func(n int64) string { return strconv.FormatInt(n, 10) }
	incomplete := false
	q.out.columns("PREFIX", "BYTES", "KEYS", "WRITES/S", "MODE")
	for _, u := range list.GetQuotas() {
		prefix, mode := fmt.Sprintf("%q", u.GetPrefix()), "enforce"
		if q.hex {
			prefix = fmt.Sprintf("%x", u.GetPrefix())
		}
		if u.GetLogOnly() {
			mode = "log-only"
		}
		incomplete = incomplete || u.GetIncomplete()
		q.out.row(prefix, byteSize(u.GetBytes())+limit(u.GetMaxBytes(), byteSize(u.GetMaxBytes())),
			count(u.GetKeys())+limit(u.GetMaxKeys(), count(u.GetMaxKeys())),
			fmt.Sprintf("%.0f", u.GetWritesPerSecond())+limit(u.GetMaxWritesPerSecond(), count(u.GetMaxWritesPerSecond())), mode)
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

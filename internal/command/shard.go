package command

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"math"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/admin"
)

// sharder runs the subcommands of latchkey shard.
type sharder struct {
	connection

	json, hex bool
	// keys are the decoded arguments.
	keys [][]byte

	calls latchkeyv1.PlacementClient
	out   *printer
	// notes receives progress and warnings, so that standard output holds only the list.
	notes io.Writer
}

type progressStream = grpc.ServerStreamingClient[latchkeyv1.ReshardProgress]

const reshardHelp = `

The command shows progress on standard error, and lists the shards when the new
ones serve. The copy has no time limit, and continues if the command is
interrupted. A shard that is less than ten seconds old is not replaced until
it reaches that age.`

func shardCommand(s Streams) *cobra.Command {
	sh := &sharder{notes: s.Err}
	sh.keepAlive = watchKeepAlive // a reshard has no deadline, so only pings detect a dead node
	shard := &cobra.Command{Use: "shard", Short: "List, split and merge shards"}
	sh.register(shard, s.Environ)
	shard.PersistentFlags().BoolVar(&sh.json, "json", false, "print the HTTP API's JSON")
	shard.PersistentFlags().BoolVar(&sh.hex, "hex", false, "read and print keys in hexadecimal")
	list := &cobra.Command{
		Use: "list", Aliases: []string{"ls"}, Short: "List the shards with their spans, leaders, sizes and load",
		Args: arguments(0, 0), RunE: sh.connected(s, sh.list), ValidArgsFunction: cobra.NoFileCompletions,
	}
	split := &cobra.Command{
		Use: "split KEY...", Short: "Split shards so that each KEY starts a new shard",
		Args: cobra.MatchAll(arguments(1, math.MaxInt), sh.parseKeys), RunE: sh.connected(s, sh.split), ValidArgsFunction: cobra.NoFileCompletions,
	}
	merge := &cobra.Command{
		Use: "merge KEY", Short: "Merge the shard that starts at KEY with the shard before it",
		Args: cobra.MatchAll(arguments(1, 1), sh.parseKeys), RunE: sh.connected(s, sh.merge), ValidArgsFunction: cobra.NoFileCompletions,
	}
	split.Long, merge.Long = split.Short+"."+reshardHelp, merge.Short+"."+reshardHelp
	return group(shard, list, split, merge)
}

func (sh *sharder) parseKeys(_ *cobra.Command, args []string) (err error) {
	for _, arg := range args {
		key := []byte(arg)
		if sh.hex {
			if key, err = hex.DecodeString(arg); err != nil {
				return fmt.Errorf("invalid key %q: --hex expects pairs of hexadecimal digits; %w", arg, errUsage)
			}
		}
		sh.keys = append(sh.keys, key)
	}
	return nil
}

// connected wraps a subcommand with the setup of its client, and prints the list that it returns.
func (sh *sharder) connected(s Streams, run func(context.Context) (*latchkeyv1.ListShardsResponse, error)) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, _ []string) error {
		etcd, err := sh.open(cmd.Context())
		if err != nil {
			return err
		}
		defer func() { _ = etcd.Close() }()
		sh.calls, sh.out = latchkeyv1.NewPlacementClient(etcd.ActiveConnection()), newPrinter(s.Out, sh.json)
		list, err := run(cmd.Context())
		if err != nil {
			return explainShardError(err)
		}
		return sh.print(list)
	}
}

// explainShardError adds what the server's text leaves open.
func explainShardError(err error) error {
	text := strings.TrimPrefix(withoutCode(err).Error(), "latchkey: ")
	switch code := status.Code(err); {
	case code == codes.Unimplemented:
		text = "the node runs an older version without the shard API; upgrade all nodes first"
	case errors.Is(err, rpctypes.ErrGRPCUserEmpty), code == codes.PermissionDenied:
		text += "; pass --user with a user that has the root role"
	case code == codes.AlreadyExists, code == codes.NotFound:
		text += "; no shard was changed"
	}
	return errors.New(text)
}

// list prefers a node that can confirm its shard map.
func (sh *sharder) list(ctx context.Context) (list *latchkeyv1.ListShardsResponse, err error) {
	for range sh.addresses() {
		next, failed := request(ctx, &sh.connection, func(ctx context.Context) (*latchkeyv1.ListShardsResponse, error) {
			return sh.calls.ListShards(ctx, &latchkeyv1.ListShardsRequest{}, anySize)
		})
		if failed == nil || list == nil {
			list, err = next, failed
		}
		if !next.GetStale() && !wrongNode(failed) {
			break
		}
	}
	return list, err
}

// wrongNode reports whether a node refused a request before it started, for a reason that another node may not have.
func wrongNode(err error) bool {
	return errors.Is(err, rpctypes.ErrGRPCNoLeader) || errors.Is(err, rpctypes.ErrGRPCNotSupportedForLearner)
}

func (sh *sharder) split(ctx context.Context) (*latchkeyv1.ListShardsResponse, error) {
	return sh.reshard(ctx, func() (progressStream, error) {
		return sh.calls.Split(ctx, &latchkeyv1.SplitRequest{Keys: sh.keys}, anySize)
	})
}

func (sh *sharder) merge(ctx context.Context) (*latchkeyv1.ListShardsResponse, error) {
	return sh.reshard(ctx, func() (progressStream, error) {
		return sh.calls.Merge(ctx, &latchkeyv1.MergeRequest{Key: sh.keys[0]}, anySize)
	})
}

// reshard lists the shards first, which waits for a working node. It never repeats a request that may have
// started: the duplicate would report a conflict with the first.
func (sh *sharder) reshard(ctx context.Context, start func() (progressStream, error)) (list *latchkeyv1.ListShardsResponse, err error) {
	if _, err := sh.list(ctx); err != nil {
		return nil, err
	}
	for range sh.addresses() {
		if list, err = sh.follow(start()); !wrongNode(err) {
			break
		}
	}
	switch status.Code(err) {
	case codes.Unavailable, codes.Canceled, codes.DeadlineExceeded, codes.Unknown, codes.Internal:
		if !wrongNode(err) {
			return nil, fmt.Errorf("%w; the outcome is unknown and the reshard may still be running; check with latchkey shard list", withoutCode(err))
		}
	default:
	}
	return list, err
}

// follow prints the progress of a reshard and returns its result.
func (sh *sharder) follow(stream progressStream, err error) (*latchkeyv1.ListShardsResponse, error) {
	for last := ""; err == nil; {
		var p *latchkeyv1.ReshardProgress
		if p, err = stream.Recv(); p.GetResult() != nil {
			return p.GetResult(), nil
		}
		if line := describeReshard(p.GetReshard()); err == nil && line != last {
			last = line
			sh.note(line)
		}
	}
	return nil, err
}

func (sh *sharder) note(line string) {
	_, _ = fmt.Fprintln(sh.notes, line) // there is nowhere else to report to
}

func describeReshard(r *latchkeyv1.Reshard) string {
	line := fmt.Sprintf("copying shards %v to %v", r.GetSources(), r.GetTargets())
	if r.GetTotalBytes() > 0 {
		line += fmt.Sprintf(": %s of about %s", byteSize(r.GetCopiedBytes()), byteSize(r.GetTotalBytes()))
	}
	if r.GetCopiedBytes() == 0 {
		line += " (a new shard first waits until it is ten seconds old)"
	}
	if r.GetThrottled() {
		line += " (writes are throttled)"
	}
	return line
}

func byteSize(bytes int64) string {
	if bytes < 1<<10 {
		return fmt.Sprintf("%d B", bytes)
	}
	size, units := float64(bytes)/(1<<10), "KMGT"
	for ; size >= 1<<10 && len(units) > 1; units = units[1:] {
		size /= 1 << 10
	}
	return fmt.Sprintf("%.1f %ciB", size, units[0])
}

func (sh *sharder) print(list *latchkeyv1.ListShardsResponse) error {
	if sh.json {
		sh.out.encode(admin.ListOf(list))
		return sh.out.flush()
	}
	sh.out.columns("SHARD", "START", "END", "LEADER", "REPLICAS", "KEYS", "BYTES", "REQUESTS/S")
	for _, s := range list.GetShards() {
		var replicas []string
		for _, r := range s.GetReplicas() {
			replicas = append(replicas, replicaName(r))
		}
		sh.out.row(s.GetId(), sh.bound(s.GetStart()), sh.bound(s.GetEnd()), replicaName(s.GetLeader()), strings.Join(replicas, ","),
			s.GetKeys(), byteSize(s.GetBytes()), fmt.Sprintf("%.1f", s.GetRequestsPerSecond()))
	}
	err := sh.out.flush()
	if list.GetReshard() != nil {
		sh.note(describeReshard(list.GetReshard()))
	}
	if list.GetStale() {
		sh.note("warning: the node could not confirm its shard map, so this list may be out of date")
	}
	return err
}

// bound formats one end of a span. Quotes tell a key from the dash of an open end, and show its spaces.
func (sh *sharder) bound(key []byte) string {
	if sh.hex || len(key) == 0 {
		return hex.EncodeToString(key)
	}
	return strconv.Quote(string(key))
}

func replicaName(r *latchkeyv1.Replica) string {
	name := r.GetName()
	if r != nil && name == "" {
		name = strconv.FormatUint(r.GetMemberId(), 16)
	}
	if r.GetLearner() {
		name += "(learner)"
	}
	return name
}

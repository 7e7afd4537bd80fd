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
	"sync"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/latchkey-db/latchkey/api/admin"
	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

// sharder runs the subcommands of latchkey shard.
type sharder struct {
	connection

	json, hex bool
	// keys are the decoded arguments.
	keys [][]byte
	// moved is the decoded request of shard move.
	moved latchkeyv1.MoveReplicaRequest

	calls    latchkeyv1.PlacementClient
	quotas   latchkeyv1.QuotasClient
	upgrades latchkeyv1.UpgradesClient
	out      *printer
	// notes receives progress and warnings, so that standard output holds only the list.
	notes io.Writer
}

type progressStream = grpc.ServerStreamingClient[latchkeyv1.ReshardProgress]

const listHelp = `

WRITES/S counts the puts and deletes of the last ten seconds, from the clients of
all nodes, and each end of a lease that has keys. A lock's acquire and release are
one write each. Reads, lease grants, renewals and failed comparisons do not count.`

const reshardHelp = `

The command shows progress on standard error, and lists the shards when the new
ones serve. The copy has no time limit, and continues if the command is
interrupted. A shard that is less than ten seconds old is not replaced until
it reaches that age.`

const mergeHelp = `

If the two shards are on different nodes, the second is first moved to the nodes
of the first.`

const moveHelp = `

FROM and TO are names or hexadecimal member IDs. The cluster must have a
replication factor. The command lists the shards when the move has finished, and
the move continues if the command is interrupted. For the next 30 minutes (30
times --window of latchkey placement set), placement moves the shard only for a
repair.`

func shardCommand(s Streams) *cobra.Command {
	s = s.synchronized()
	sh := &sharder{notes: s.Err}
	sh.keepAlive = watchKeepAlive // a reshard has no deadline, so only pings detect a dead node
	shard := &cobra.Command{Use: "shard", Short: "List, split, merge and move shards"}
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
	move := &cobra.Command{
		Use: "move SHARD FROM TO", Short: "Move a shard's replica from one node to another",
		Args: cobra.MatchAll(arguments(3, 3), sh.parseMove), RunE: sh.connected(s, sh.move), ValidArgsFunction: cobra.NoFileCompletions,
	}
	list.Long = list.Short + "." + listHelp
	split.Long, merge.Long, move.Long = split.Short+"."+reshardHelp, merge.Short+"."+mergeHelp+reshardHelp, move.Short+"."+moveHelp
	return group(shard, list, split, merge, move)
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

func (sh *sharder) parseMove(_ *cobra.Command, args []string) (err error) {
	if sh.moved.Shard, err = strconv.ParseUint(args[0], 10, 64); err != nil {
		return fmt.Errorf("invalid shard %q: give an ID from latchkey shard list; %w", args[0], errUsage)
	}
	sh.moved.From, sh.moved.To = args[1], args[2]
	return nil
}

// withClient sets up the client and the printer for a subcommand.
func (sh *sharder) withClient(ctx context.Context, s Streams, run func(context.Context) error) error {
	etcd, err := sh.open(ctx)
	if err != nil {
		return err
	}
	defer func() { _ = etcd.Close() }()
	sh.calls, sh.out = latchkeyv1.NewPlacementClient(etcd.ActiveConnection()), newPrinter(s.Out, sh.json)
	sh.upgrades = latchkeyv1.NewUpgradesClient(etcd.ActiveConnection())
	sh.quotas = latchkeyv1.NewQuotasClient(etcd.ActiveConnection())
	return run(ctx)
}

// connected wraps a subcommand with the setup of its client, and prints the list that it returns.
func (sh *sharder) connected(s Streams, run func(context.Context) (*latchkeyv1.ListShardsResponse, error)) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, _ []string) error {
		return sh.withClient(cmd.Context(), s, func(ctx context.Context) error {
			list, err := run(ctx)
			if err != nil {
				return explainShardError(err)
			}
			return sh.print(list)
		})
	}
}

// explainShardError adds what the server's text leaves open.
func explainShardError(err error) error {
	text := strings.TrimPrefix(withoutCode(err).Error(), "latchkey: ")
	switch code := status.Code(err); {
	case errors.Is(err, rpctypes.ErrGRPCUserEmpty):
		text += "; pass --user with a user that has the root role, or that may read all keys if the command changes nothing"
	case errors.Is(err, rpctypes.ErrGRPCPermissionDenied):
		text += "; pass --user with a user that has the root role"
	case errors.Is(err, rpctypes.ErrGRPCNoLeader):
		text += "; the node has no quorum, and latchkey check names the missing members"
	case code == codes.AlreadyExists, code == codes.NotFound:
		text += "; no shard was changed"
	}
	return reword(err, text)
}

func (sh *sharder) list(ctx context.Context) (*latchkeyv1.ListShardsResponse, error) {
	return sh.current(ctx, func(ctx context.Context) (*latchkeyv1.ListShardsResponse, error) {
		return sh.calls.ListShards(ctx, &latchkeyv1.ListShardsRequest{}, anySize)
	})
}

// current sends an idempotent request, and prefers a response that is not stale.
func (c *connection) current[T interface{ GetStale() bool }](ctx context.Context, send func(context.Context) (T, error)) (T, error) {
	first, err := c.request(ctx, send)
	return c.preferCurrent(ctx, send, first, err)
}

// preferCurrent takes one node's result. If that node has no quorum, it asks the others, concurrently so that their waits do not add up.
func (c *connection) preferCurrent[T interface{ GetStale() bool }](ctx context.Context, send func(context.Context) (T, error), best T, err error) (T, error) {
	if !best.GetStale() && !wrongNode(err) {
		return best, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var mu sync.Mutex
	var others sync.WaitGroup
	for range len(c.addresses()) - 1 {
		others.Go(func() {
			next, failed := c.request(ctx, send)
			mu.Lock()
			defer mu.Unlock()
			if wrongNode(err) || failed == nil && (err != nil || best.GetStale()) {
				best, err = next, failed
			}
			if err == nil && !best.GetStale() {
				cancel()
			}
		})
	}
	others.Wait()
	return best, err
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

func (sh *sharder) reshard(ctx context.Context, start func() (progressStream, error)) (*latchkeyv1.ListShardsResponse, error) {
	return sh.once(ctx, "the reshard may still be running; check with latchkey shard list", func() (*latchkeyv1.ListShardsResponse, error) {
		return sh.follow(start())
	})
}

func (sh *sharder) move(ctx context.Context) (*latchkeyv1.ListShardsResponse, error) {
	return sh.once(ctx, "the move may still be running; check with latchkey shard list", func() (*latchkeyv1.ListShardsResponse, error) {
		progress := showProgress(sh.notes)
		defer progress.stop()
		stream, err := sh.calls.MoveReplica(ctx, &sh.moved, anySize)
		for err == nil {
			var p *latchkeyv1.MoveProgress
			if p, err = stream.Recv(); p.GetResult() != nil {
				return p.GetResult(), nil
			} else if err == nil {
				progress.announce(escape(fmt.Sprintf("moving shard %d from %s to %s", sh.moved.GetShard(), sh.moved.GetFrom(), sh.moved.GetTo())))
			}
		}
		return nil, err
	})
}

// once lists the shards first, which waits for a working node, and then sends a change. It never repeats a
// request that may have started: the duplicate would conflict with the first. advice is for an unknown outcome.
func (sh *sharder) once[T any](ctx context.Context, advice string, send func() (*T, error)) (result *T, err error) {
	list, err := sh.list(ctx)
	if err != nil {
		return nil, err
	}
	for range sh.addresses() {
		// After a stale list, no other node has a quorum either.
		if result, err = send(); !wrongNode(err) || list.GetStale() && errors.Is(err, rpctypes.ErrGRPCNoLeader) {
			break
		}
	}
	switch status.Code(err) {
	case codes.Unavailable, codes.Canceled, codes.DeadlineExceeded, codes.Unknown, codes.Internal:
		if status.Code(err) == codes.DeadlineExceeded {
			err = errNoAnswer
		}
		if !wrongNode(err) {
			return nil, fmt.Errorf("%w; the outcome is unknown and %s", withoutCode(err), advice)
		}
	default:
	}
	return result, err
}

// follow prints the progress of a reshard and returns its result.
func (sh *sharder) follow(stream progressStream, err error) (*latchkeyv1.ListShardsResponse, error) {
	progress := showProgress(sh.notes)
	defer progress.stop()
	progress.set("waiting for the copy to start")
	for err == nil {
		var p *latchkeyv1.ReshardProgress
		if p, err = stream.Recv(); p.GetResult() != nil {
			return p.GetResult(), nil
		}
		if err == nil {
			progress.announce(describeReshard(p.GetReshard()))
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

// byteSize formats a size in binary units.
func byteSize(bytes int64) string { return humanize.IBytes(uint64(max(bytes, 0))) }

func (sh *sharder) print(list *latchkeyv1.ListShardsResponse) error {
	if sh.json {
		sh.out.encode(admin.ListOf(list))
		return sh.out.flush()
	}
	sh.out.columns("SHARD", "START", "END", "LEADER", "REPLICAS", "KEYS", "BYTES", "WRITES/S")
	for _, s := range list.GetShards() {
		var replicas []string
		for _, r := range s.GetReplicas() {
			replicas = append(replicas, replicaName(r))
		}
		sh.out.row(s.GetId(), sh.bound(s.GetStart()), sh.bound(s.GetEnd()), replicaName(s.GetLeader()), strings.Join(replicas, ","),
			s.GetKeys(), byteSize(s.GetBytes()), fmt.Sprintf("%.1f", s.GetWritesPerSecond()))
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
	switch {
	case r.GetJoining():
		name += "(joining)"
	case r.GetLeaving():
		name += "(leaving)"
	case r.GetLearner():
		name += "(learner)"
	}
	return name
}

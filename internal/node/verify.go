package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/base/diskspace"
	"github.com/latchkey-db/latchkey/internal/base/periodic"
	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/node/config"
	"github.com/latchkey-db/latchkey/internal/node/datadir"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/shard"
	"github.com/latchkey-db/latchkey/system"
)

const (
	// fingerprintTimeout bounds one comparison of a shard: all its versions are read.
	fingerprintTimeout = time.Minute
	// fingerprintAttempts is how often a shard is hashed anew because another node has
	// compacted further.
	fingerprintAttempts = 3
	// verifyAgain is how often a start asks nodes again that have not answered.
	verifyAgain = 100 * time.Millisecond
	// wholeCluster stands for a member in an alarm that nobody can be named in.
	wholeCluster uint64 = 0
)

// ErrCorrupt is returned for a node whose data differs from that of the others.
var ErrCorrupt = errors.New("this node's data differs from that of the other nodes")

// verifier compares the data of the nodes. An alarm names the replicas outside the majority, or the whole cluster if
// there is none. Replicas copy each other, so the majority can be wrong, and only an operator acts on the alarm.
type verifier struct {
	self uint64
	// nodes returns the members that have a replica of a shard.
	nodes func(shardID uint64) []uint64
	// full reports whether a node may have paused its replicas, which would never reach the revision to hash.
	full func(node uint64) bool
	// shards returns the local replicas of the shards that serve.
	shards func() map[uint64]*shard.Data
	// summed replaces ordered once journals reports that replicas may have a journal.
	ordered, summed hashKind
	journals        func() bool
	// alarms are those that are on, raise turns one of a corrupt member on.
	alarms func() []*pb.AlarmMember
	raise  func(ctx context.Context, member uint64) error
	// compares reports whether this node is the one that compares the replicas of a shard.
	compares func(*shard.Data) bool
	log      *slog.Logger

	stop context.CancelFunc
	wg   sync.WaitGroup
}

// hashKind is one way to hash a shard, on this node and on another. Hashes of different kinds are not comparable.
type hashKind struct {
	local func(d *shard.Data, ctx context.Context, rev, floor int64) (shard.Fingerprint, error)
	ask   func(ctx context.Context, node, shardID uint64, rev, floor int64) (shard.Fingerprint, error)
}

// newVerifier returns the verifier of a node.
func newVerifier(n *Node) *verifier {
	return &verifier{
		self: n.member.Roster.Self(), shards: n.replicas.Serving, alarms: n.cluster.Alarms,
		ordered:  hashKind{(*shard.Data).Fingerprint, n.member.Leaders().Fingerprint},
		summed:   hashKind{(*shard.Data).SumFingerprint, n.member.Leaders().SumFingerprint},
		journals: func() bool { return n.cluster.State().WritesJournal() },
		raise: func(ctx context.Context, member uint64) error {
			_, err := n.cluster.RaiseAlarm(ctx, member, pb.AlarmType_CORRUPT)
			return err
		},
		nodes: func(shardID uint64) []uint64 {
			if state := n.cluster.State(); state.Partial() {
				return settledReplicas(state, shardID)
			}
			return n.member.Roster.Started()
		},
		compares: func(d *shard.Data) bool {
			if n.cluster.State().Partial() {
				return d.Replica().Serving() != 0
			}
			return n.cluster.Leader() == n.member.Roster.Self()
		},
		full: func(node uint64) bool { return n.member.Board.Condition(node).Space == diskspace.Full },
		log:  n.log, stop: func() {},
	}
}

// settledReplicas returns the started nodes whose replica of a shard is neither joining nor leaving. Unlike
// State.Holders, it includes learners.
func settledReplicas(state *system.State, shardID uint64) (nodes []uint64) {
	record := state.Shard(shardID)
	for id, node := range record.Replicas {
		if id != record.Joining && !state.Leaves(shardID, id) && state.Nodes[node].Instance != "" {
			nodes = append(nodes, node)
		}
	}
	return nodes
}

// start compares every now and then.
func (v *verifier) start(c *config.Config) {
	var ctx context.Context
	ctx, v.stop = context.WithCancel(context.Background())
	if c.CorruptCheckTime > 0 {
		v.eachShard(ctx, c.CorruptCheckTime, func(id uint64, _ *shard.Data) { v.check(ctx, id) })
	}
	if c.CompactHashCheck && c.CompactHashCheckTime > 0 {
		checked := make(map[uint64]int64)
		v.eachShard(ctx, c.CompactHashCheckTime, func(id uint64, d *shard.Data) {
			maps.DeleteFunc(checked, func(id uint64, _ int64) bool { return v.shards()[id] == nil })
			if compacted := d.Store().Compacted(); compacted > checked[id] && v.check(ctx, id) {
				checked[id] = compacted
			}
		})
	}
}

// eachShard calls fn at an interval for the shards that this node compares.
func (v *verifier) eachShard(ctx context.Context, interval time.Duration, fn func(uint64, *shard.Data)) {
	v.wg.Go(func() {
		periodic.Run(ctx, interval, func() {
			shards := v.shards()
			for _, id := range slices.Sorted(maps.Keys(shards)) {
				if v.compares(shards[id]) {
					fn(id, shards[id])
				}
			}
		})
	})
}

func (v *verifier) close() {
	v.stop()
	v.wg.Wait()
}

// check compares the replicas of a shard, and reports whether all took part.
func (v *verifier) check(ctx context.Context, id uint64) (all bool) {
	sums, at, err := v.compare(ctx, id)
	if err != nil {
		v.log.Warn("replicas could not be compared", slog.Uint64("shard", id), slog.Any("error", err))
		return false
	}
	v.accuse(ctx, id, at, sums)
	return len(sums) >= len(v.hashing(id))
}

// compare hashes a shard at one revision as each node holds it. Nodes that do not answer
// are not in sums.
func (v *verifier) compare(ctx context.Context, shardID uint64) (sums map[uint64]uint32, at shard.Fingerprint, err error) {
	ctx, cancel := context.WithTimeout(ctx, fingerprintTimeout)
	defer cancel()
	if !v.journals() {
		// A journal proves that the version has risen, even if this node has not seen that yet.
		if sums, at, err = v.compareBy(ctx, v.ordered, shardID); !errors.Is(err, mvcc.ErrJournaled) {
			return sums, at, err
		}
	}
	return v.compareBy(ctx, v.summed, shardID)
}

// compareBy is compare with one kind of hash. A node that cannot compute it is not in sums.
func (v *verifier) compareBy(ctx context.Context, kind hashKind, shardID uint64) (sums map[uint64]uint32, at shard.Fingerprint, err error) {
	d := v.shards()[shardID]
	if d == nil {
		return nil, at, nil // it was resharded meanwhile
	}
	floor := int64(-1)
	for range fingerprintAttempts {
		at, err = kind.local(d, ctx, 0, floor)
		if err != nil {
			return nil, at, err
		}
		sums = map[uint64]uint32{v.self: at.Sum}
		floor = at.Floor
		for node, f := range v.others(ctx, kind, shardID, at) {
			if f.Floor == at.Floor {
				sums[node] = f.Sum
			}
			floor = max(floor, f.Floor)
		}
		if floor == at.Floor {
			break
		}
	}
	return sums, at, nil
}

// hashing returns the nodes that can hash a shard.
func (v *verifier) hashing(shardID uint64) []uint64 {
	return slices.DeleteFunc(slices.Clone(v.nodes(shardID)), func(node uint64) bool { return node != v.self && v.full(node) })
}

// others has the other nodes hash a shard, side by side, and returns what they answered.
func (v *verifier) others(ctx context.Context, kind hashKind, shardID uint64, at shard.Fingerprint) map[uint64]shard.Fingerprint {
	answers := make(map[uint64]shard.Fingerprint)
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, node := range v.hashing(shardID) {
		if node == v.self {
			continue
		}
		wg.Go(func() {
			f, err := kind.ask(ctx, node, shardID, at.Rev, at.Floor)
			if err != nil {
				v.log.Debug("a replica could not be compared", slog.Uint64("shard", shardID),
					slog.String("node", fmt.Sprintf("%x", node)), slog.Any("error", err))
				return
			}
			mu.Lock()
			defer mu.Unlock()
			answers[node] = f
		})
	}
	wg.Wait()
	return answers
}

// judge returns the nodes of a cluster of so many whose hash is not that of a majority, or
// wholeCluster if hashes differ and no majority has the same.
func judge(nodes int, sums map[uint64]uint32) []uint64 {
	count := make(map[uint32]int)
	for _, sum := range sums {
		count[sum]++
	}
	if len(count) < 2 {
		return nil
	}
	var odd []uint64
	for node, sum := range sums {
		if count[sum] <= nodes/2 {
			odd = append(odd, node)
		}
	}
	if len(odd) == len(sums) {
		return []uint64{wholeCluster}
	}
	slices.Sort(odd)
	return odd
}

// accuse raises an alarm for each node whose hash is not that of a majority.
func (v *verifier) accuse(ctx context.Context, shardID uint64, at shard.Fingerprint, sums map[uint64]uint32) {
	for _, member := range judge(len(v.nodes(shardID)), sums) {
		if v.accused(member) {
			continue
		}
		hashes := make(map[string]string, len(sums))
		for node, sum := range sums {
			hashes[fmt.Sprintf("%x", node)] = fmt.Sprintf("%08x", sum)
		}
		v.log.Error("replicas differ: rejecting writes; keep all data directories, because the majority can be wrong, and see docs/troubleshooting.md",
			slog.String("corrupt", corruptName(member)), slog.Uint64("shard", shardID), slog.Int64("revision", at.Rev),
			slog.Int64("compacted", at.Floor), slog.Any("hashes", hashes))
		if err := v.raise(ctx, member); err != nil && ctx.Err() == nil {
			v.log.Error("cannot raise the CORRUPT alarm; retrying", slog.Any("error", err))
		}
	}
}

func (v *verifier) accused(member uint64) bool {
	return slices.ContainsFunc(v.alarms(), func(a *pb.AlarmMember) bool { return a.Alarm == pb.AlarmType_CORRUPT && a.MemberID == member })
}

func corruptName(member uint64) string {
	if member == wholeCluster {
		return "no majority agrees"
	}
	return fmt.Sprintf("%x", member)
}

// atStart refuses this node if its data differs from that of a majority, or if there is no
// majority that agrees. Nodes that have not answered by the end of ctx are passed over. With --auto-repair,
// a node starts under an alarm if a majority outvotes it.
func (v *verifier) atStart(ctx context.Context, repairs bool) error {
	for _, id := range slices.Sorted(maps.Keys(v.shards())) {
		if errors.Is(ctx.Err(), context.DeadlineExceeded) {
			v.log.Warn("the corruption check ran out of time, and skips the remaining shards", slog.Uint64("next_shard", id))
			return nil
		}
		sums, at, err := v.compareAll(ctx, id)
		if err != nil {
			return fmt.Errorf("compare shard %d with other nodes: %w", id, err)
		}
		odd := judge(len(v.nodes(id)), sums)
		outvoted := slices.Contains(odd, v.self)
		if outvoted && repairs {
			v.accuse(context.WithoutCancel(ctx), id, at, sums)
		}
		if outvoted && (!repairs || !v.accused(v.self)) || slices.Contains(odd, wholeCluster) {
			return fmt.Errorf("%w: shard %d at revision %d; don't start it with this data directory again, "+datadir.Lost,
				ErrCorrupt, id, at.Rev)
		}
		v.accuse(context.WithoutCancel(ctx), id, at, sums)
	}
	return nil
}

// compareAll compares a shard until all nodes have answered or ctx ends, and takes what
// there is then.
func (v *verifier) compareAll(ctx context.Context, id uint64) (sums map[uint64]uint32, at shard.Fingerprint, err error) {
	for {
		more, moreAt, moreErr := v.compare(ctx, id)
		if len(more) > len(sums) || sums == nil {
			sums, at, err = more, moreAt, moreErr
		}
		if len(sums) >= len(v.hashing(id)) || v.shards()[id] == nil {
			return sums, at, nil
		}
		if !timing.Sleep(ctx, verifyAgain) {
			v.log.Warn("the corruption check did not reach every node", slog.Uint64("shard", id), slog.Int("nodes", max(0, len(sums)-1)))
			return sums, at, err
		}
	}
}

// suspect reports whether an alarm says that what this node holds may be wrong: it differs from what
// others hold. A node without others goes on reading, as etcd does.
func (n *Node) suspect() bool { return n.alarmed(n.member.Roster.Self()) || n.alarmed(wholeCluster) }

// singledOut reports whether an alarm names this node, which then serves no gateway. Under an alarm for the
// whole cluster, gateways refuse reads themselves, and their keepalives must still reach the leaders.
func (n *Node) singledOut() bool { return n.alarmed(n.member.Roster.Self()) }

// alarmed reports whether there is a CORRUPT alarm for a member of a cluster with several nodes.
func (n *Node) alarmed(member uint64) bool {
	for _, a := range n.cluster.State().Alarms {
		if a.Type == pb.AlarmType_CORRUPT && a.Member == member {
			return len(n.member.Roster.Nodes()) != 1
		}
	}
	return false
}

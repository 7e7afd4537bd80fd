package metrics

import (
	"fmt"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/placement"
	"github.com/latchkey-db/latchkey/shard"
	"github.com/latchkey-db/latchkey/system"
)

// withoutVote counts a replica that is not a voter in its applied configuration. Scripts wait for 0, so it omits a standby's system replica.
func withoutVote(cluster *system.Cluster) func(*raft.Replica) float64 {
	return func(r *raft.Replica) float64 {
		self := cluster.State().Nodes[cluster.MemberID()]
		if _, voters := r.Voters(); voters[r.ReplicaID()] != "" || r == cluster.Replica() && self.Standby && !self.Learner {
			return 0
		}
		return 1
	}
}

// followShards registers the metrics that each scrape sums over this node's replicas.
func (m *Metrics) followShards(cluster *system.Cluster, local *placement.Replicas) error {
	groups := func(value func(*raft.Replica) float64) func() float64 {
		return func() float64 {
			sum := value(cluster.Replica())
			for _, r := range local.Own() {
				sum += value(r)
			}
			return sum
		}
	}
	stores := func(value func(mvcc.Stats) int64) func() float64 {
		return func() float64 {
			var sum int64
			for _, d := range local.Serving() {
				sum += value(d.Store().Stats())
			}
			return float64(sum)
		}
	}
	counted := func(value func(mvcc.Stats) int64) func() float64 {
		return func() float64 { return float64(value(local.Counters())) }
	}
	unsettled := func(add func(sum float64, u shard.Unresolved) float64) func() float64 {
		return func() (sum float64) {
			for _, d := range local.Serving() {
				sum = add(sum, d.Unresolved())
			}
			return sum
		}
	}
	for _, c := range []prometheus.Collector{
		gauge("server_proposals_committed_total", "Raft entries committed, summed over all shards.", groups(committed)),
		gauge("server_proposals_applied_total", "Raft entries applied, summed over all shards.", groups(applied)),
		gauge("server_proposals_pending", "Proposals that are queued or in flight.",
			groups(func(r *raft.Replica) float64 { return float64(r.Pending()) })),
		ownGauge("shards_led", "Data shards that this node leads.", func() float64 {
			led := 0
			for _, d := range local.Serving() {
				if d.Replica().Serving() != 0 {
					led++
				}
			}
			return float64(led)
		}),
		ownGauge("replicas_without_vote", "Non-voting replicas on this node, except one that lacks a vote only because of --system-voters.",
			groups(withoutVote(cluster))),
		ownGauge("cluster_version", "The highest data format version that every node supports.",
			func() float64 { return float64(cluster.State().Cluster.Version) }),
		ownGauge("transactions_holding", "Cross-shard transactions that hold key locks, counted once per shard.",
			unsettled(func(sum float64, u shard.Unresolved) float64 { return sum + float64(u.KeyLocks) })),
		ownGauge("transactions_holding_oldest_seconds", "Age in seconds of the oldest cross-shard key lock on this node.",
			unsettled(func(sum float64, u shard.Unresolved) float64 { return max(sum, u.Oldest.Seconds()) })),
		ownGauge("transactions_unfinished", "Committed cross-shard transactions that some participant may not have applied yet.",
			unsettled(func(sum float64, u shard.Unresolved) float64 { return sum + float64(u.Unfinished) })),
		counter("mvcc_put_total", "Puts, including those in transactions.",
			counted(func(s mvcc.Stats) int64 { return s.Puts })),
		counter("mvcc_delete_total", "Deletes, including those in transactions.",
			counted(func(s mvcc.Stats) int64 { return s.Deletes })),
		counter("mvcc_range_total", "Range reads, including those in transactions.",
			counted(func(s mvcc.Stats) int64 { return s.Ranges })),
		counter("mvcc_txn_total", "Transactions of more than one operation.",
			counted(func(s mvcc.Stats) int64 { return s.Txns })),
		gauge("debugging_mvcc_total_put_size_in_bytes", "Bytes of the keys and values put.",
			counted(func(s mvcc.Stats) int64 { return s.PutBytes })),
		gauge("debugging_mvcc_keys_total", "Current keys.",
			stores(func(s mvcc.Stats) int64 { return s.Keys })),
		gauge("debugging_mvcc_slow_watcher_total", "Watches that are catching up from history.",
			stores(func(s mvcc.Stats) int64 { return s.Lagging })),
		gauge("debugging_mvcc_pending_events_total", "Events waiting to be sent.",
			stores(func(s mvcc.Stats) int64 { return s.Queued })),
		gauge("debugging_mvcc_compact_revision", "The revision of the last compaction, -1 for none.",
			func() float64 { return newestCompaction(local.Serving()) }),
		counter("debugging_mvcc_db_compaction_keys_total", "Versions that were removed after compactions.",
			counted(func(s mvcc.Stats) int64 { return s.PhysicallyCompacted })),
	} {
		if err := m.Registry.Register(c); err != nil {
			return fmt.Errorf("register metrics: %w", err)
		}
	}
	return nil
}

func applied(r *raft.Replica) float64 { return float64(r.Applied()) }

func committed(r *raft.Replica) float64 { return float64(r.Committed()) }

func newestCompaction(shards map[uint64]*shard.Data) float64 {
	rev := int64(-1)
	for _, d := range shards {
		rev = max(rev, d.Store().Stats().Compacted)
	}
	return float64(rev)
}

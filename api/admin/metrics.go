package admin

import (
	"context"
	"strconv"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/latchkey-db/latchkey/system"
)

func perShard(name, help string) *prometheus.Desc {
	return prometheus.NewDesc("latchkey_shard_"+name, help, []string{"shard"}, nil)
}

var (
	keysMetric     = perShard("keys", "Current keys of the shard.")
	bytesMetric    = perShard("bytes", "Logical size of the shard's keys, retained history and leases.")
	writesMetric   = perShard("writes_total", "Puts, deletes and ends of leases with keys that this node's replica has applied.")
	readsMetric    = perShard("reads_total", "Range reads of this node's replica, including those inside writes.")
	leaderMetric   = perShard("is_leader", "1 if this node leads the shard.")
	reshardsMetric = prometheus.NewDesc("latchkey_shard_reshards_total", "Splits and merges in the cluster, by outcome: committed or aborted.", []string{"outcome"}, nil)
	runningMetric  = prometheus.NewDesc("latchkey_shard_reshard_running", "1 while a split or merge is running in the cluster.", nil, nil)
	replicasMetric = prometheus.NewDesc("latchkey_placement_replicas", "Data shards that this node has a replica of.", nil, nil)
	underMetric    = prometheus.NewDesc("latchkey_placement_under_replicated_shards", "Shards with too few voters on nodes that are up; aggregate with max.", nil, nil)
	movingMetric   = prometheus.NewDesc("latchkey_placement_moves_running", "Replica moves that are running in the cluster.", nil, nil)
	movesMetric    = prometheus.NewDesc("latchkey_placement_moves_total", "Replica moves in the cluster, by outcome: finished or cancelled.", []string{"outcome"}, nil)
)

// Describe implements prometheus.Collector.
func (*Service) Describe(out chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{
		keysMetric, bytesMetric, writesMetric, readsMetric, leaderMetric, reshardsMetric, runningMetric,
		replicasMetric, underMetric, movingMetric, movesMetric,
	} {
		out <- d
	}
}

// Collect implements prometheus.Collector. The series of a retired shard disappear with it.
func (s *Service) Collect(out chan<- prometheus.Metric) {
	emit := func(d *prometheus.Desc, kind prometheus.ValueType, value int64, labels ...string) {
		out <- prometheus.MustNewConstMetric(d, kind, float64(value), labels...)
	}
	layout, state := s.c.Replicas.Layout(), s.c.Cluster.State()
	for _, r := range layout.State.Map.Ranges() {
		shard := strconv.FormatUint(r.Shard, 10)
		if replica := layout.Shards[r.Shard]; replica != nil {
			stats := replica.Store().Stats()
			emit(keysMetric, prometheus.GaugeValue, stats.Keys, shard)
			emit(bytesMetric, prometheus.GaugeValue, replica.Store().Size()+replica.LeaseSize(), shard)
			emit(writesMetric, prometheus.CounterValue, stats.Writes(), shard)
			emit(readsMetric, prometheus.CounterValue, stats.Ranges, shard)
		} else if report, ok := s.c.Board.Shard(r.Shard); ok {
			emit(keysMetric, prometheus.GaugeValue, report.Keys, shard)
			emit(bytesMetric, prometheus.GaugeValue, report.Bytes, shard)
		}
		running := s.c.Replicas.Get(r.Shard)
		emit(leaderMetric, prometheus.GaugeValue, oneIf(running != nil && running.Replica().Serving() != 0), shard)
	}
	var held, under, moving int64
	view := s.c.Driver.View(state)
	for i := range view.Shards {
		shard := &view.Shards[i]
		held += oneIf(state.ReplicaOf(shard.ID, s.c.Cluster.MemberID()) != 0)
		under += oneIf(view.UnderReplicated(shard))
		moving += oneIf(shard.Move.Running)
	}
	emit(replicasMetric, prometheus.GaugeValue, held)
	emit(underMetric, prometheus.GaugeValue, under)
	emit(movingMetric, prometheus.GaugeValue, moving)
	emit(movesMetric, prometheus.CounterValue, s.outcomes.moved.Load(), "finished")
	emit(movesMetric, prometheus.CounterValue, s.outcomes.cancelled.Load(), "cancelled")
	emit(reshardsMetric, prometheus.CounterValue, s.outcomes.committed.Load(), "committed")
	emit(reshardsMetric, prometheus.CounterValue, s.outcomes.aborted.Load(), "aborted")
	emit(runningMetric, prometheus.GaugeValue, oneIf(state.Reshard.Running))
}

func oneIf(condition bool) int64 {
	if condition {
		return 1
	}
	return 0
}

// outcomes counts the reshards and moves that have ended since the node started. It follows the system state and not
// the requests, because the client and the worker of a reshard may be gone before it ends.
type outcomes struct{ committed, aborted, moved, cancelled atomic.Int64 }

// countOutcomes runs until ctx ends.
func (s *Service) countOutcomes(ctx context.Context, last *system.State) {
	for ctx.Err() == nil {
		state, changed := s.c.Cluster.Changes()
		s.outcomes.add(last, state)
		last = state
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// add counts the outcomes between two states. It misses an outcome that another replaces between them.
func (o *outcomes) add(old, now *system.State) {
	commits, aborts := now.Cluster.Epoch-old.Cluster.Epoch, now.Reshard.Failures
	if commits == 0 { // a commit resets the failures
		aborts -= old.Reshard.Failures
	}
	o.committed.Add(int64(commits))
	o.aborted.Add(int64(aborts))
	for id, shard := range now.Shards {
		if move := shard.Move; move.From|move.To != 0 && !move.Running && (old.Shards[id].Move.Running || move != old.Shards[id].Move) {
			o.moved.Add(oneIf(!move.Cancelled))
			o.cancelled.Add(oneIf(move.Cancelled))
		}
	}
}

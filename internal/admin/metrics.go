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
	writesMetric   = perShard("writes_total", "Puts and deletes that this node's replica has applied.")
	readsMetric    = perShard("reads_total", "Range reads of this node's replica, including those inside writes.")
	leaderMetric   = perShard("is_leader", "1 if this node leads the shard.")
	reshardsMetric = prometheus.NewDesc("latchkey_shard_reshards_total", "Splits and merges in the cluster, by outcome.", []string{"outcome"}, nil)
	runningMetric  = prometheus.NewDesc("latchkey_shard_reshard_running", "1 while a split or merge is running in the cluster.", nil, nil)
)

// Describe implements prometheus.Collector.
func (*Service) Describe(out chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{keysMetric, bytesMetric, writesMetric, readsMetric, leaderMetric, reshardsMetric, runningMetric} {
		out <- d
	}
}

// Collect implements prometheus.Collector. The series of a retired shard disappear with it.
func (s *Service) Collect(out chan<- prometheus.Metric) {
	emit := func(d *prometheus.Desc, kind prometheus.ValueType, value int64, labels ...string) {
		out <- prometheus.MustNewConstMetric(d, kind, float64(value), labels...)
	}
	for id, replica := range s.c.Replicas.Serving() {
		shard, stats := strconv.FormatUint(id, 10), replica.Store().Stats()
		emit(keysMetric, prometheus.GaugeValue, stats.Keys, shard)
		emit(bytesMetric, prometheus.GaugeValue, replica.Store().Size()+replica.LeaseSize(), shard)
		emit(writesMetric, prometheus.CounterValue, stats.Puts+stats.Deletes, shard)
		emit(readsMetric, prometheus.CounterValue, stats.Ranges, shard)
		emit(leaderMetric, prometheus.GaugeValue, oneIf(replica.Replica().Serving() != 0), shard)
	}
	emit(reshardsMetric, prometheus.CounterValue, s.outcomes.committed.Load(), "committed")
	emit(reshardsMetric, prometheus.CounterValue, s.outcomes.aborted.Load(), "aborted")
	emit(runningMetric, prometheus.GaugeValue, oneIf(s.c.Cluster.State().Reshard.Running))
}

func oneIf(condition bool) int64 {
	if condition {
		return 1
	}
	return 0
}

// outcomes counts the reshards that have ended since the node started. It follows the system state and not
// the requests, because the client and the worker of a reshard may be gone before it ends.
type outcomes struct{ committed, aborted atomic.Int64 }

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

// add counts the outcomes between two states. It misses an abort that is followed by a commit between them.
func (o *outcomes) add(old, now *system.State) {
	commits, aborts := now.Cluster.Epoch-old.Cluster.Epoch, now.Reshard.Failures
	if commits == 0 { // a commit resets the failures
		aborts -= old.Reshard.Failures
	}
	o.committed.Add(int64(commits))
	o.aborted.Add(int64(aborts))
}

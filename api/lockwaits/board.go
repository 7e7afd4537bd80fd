package lockwaits

import (
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/placement/vitals"
)

// Board has the result of a node's latest round, and exports it as metrics. Its zero value is ready, and it is safe for concurrent use.
type Board struct {
	latest atomic.Pointer[result]
}

// result is immutable once it is published.
type result struct {
	// tenants has the empty prefix, and each other one that has waiters or an awaited lock.
	tenants map[string]*totals
	longest []vitals.LongWait
}

// totals sums up the queues of one tenant.
type totals struct {
	waiters [kinds]int
	oldest  [kinds]time.Duration
	long    int
}

func newResult() *result { return &result{tenants: map[string]*totals{"": {}}} }

func (r *result) of(prefix string) *totals {
	if r.tenants[prefix] == nil {
		r.tenants[prefix] = new(totals)
	}
	return r.tenants[prefix]
}

func (b *Board) publish(r *result) { b.latest.Store(r) }

func (b *Board) current() *result {
	if r := b.latest.Load(); r != nil {
		return r
	}
	return newResult()
}

// Longest returns some of the locks with a long wait. The caller must not change the list.
func (b *Board) Longest() []vitals.LongWait { return b.current().longest }

var (
	kindLabels = [kinds]string{forLock: "lock", forElection: "election"}

	waitersDesc = prometheus.NewDesc("latchkey_lock_queue_waiters",
		"Waiters in the shards that this node leads, by prefix and kind (lock or election).", []string{"prefix", "kind"}, nil)
	oldestDesc = prometheus.NewDesc("latchkey_lock_oldest_wait_seconds",
		"Age of the oldest waiter in the shards that this node leads, by prefix and kind.", []string{"prefix", "kind"}, nil)
	longDesc = prometheus.NewDesc(string(vitals.LongWaits),
		"Locks with a long wait in the shards that this node leads, by prefix.", []string{"prefix"}, nil)
)

// Describe implements prometheus.Collector.
func (*Board) Describe(out chan<- *prometheus.Desc) {
	out <- waitersDesc
	out <- oldestDesc
	out <- longDesc
}

// Collect implements prometheus.Collector.
func (b *Board) Collect(out chan<- prometheus.Metric) {
	for prefix, t := range b.current().tenants {
		label := keys.Label([]byte(prefix))
		for k, kind := range kindLabels {
			out <- prometheus.MustNewConstMetric(waitersDesc, prometheus.GaugeValue, float64(t.waiters[k]), label, kind)
			out <- prometheus.MustNewConstMetric(oldestDesc, prometheus.GaugeValue, t.oldest[k].Seconds(), label, kind)
		}
		out <- prometheus.MustNewConstMetric(longDesc, prometheus.GaugeValue, float64(t.long), label)
	}
}

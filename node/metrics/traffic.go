package metrics

import (
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/latchkey-db/latchkey/internal/peer"
)

// traffic measures the traffic with one peer.
type traffic struct {
	sent, received, failures prometheus.Counter
	roundTrips               prometheus.Observer
	connectFailing           prometheus.Gauge
}

var _ peer.Traffic = traffic{}

// Traffic registers the metrics of peer traffic, and returns peer.Config.Traffic. Call it only once.
func (m *Metrics) Traffic() func(node uint64) peer.Traffic {
	counter := func(name, label, help string) *prometheus.CounterVec {
		c := prometheus.NewCounterVec(
			prometheus.CounterOpts{Namespace: "etcd", Subsystem: "network", Name: name, Help: help}, []string{label})
		m.Registry.MustRegister(c)
		return c
	}
	sent := counter("peer_sent_bytes_total", "To", "Bytes sent to peers.")
	received := counter("peer_received_bytes_total", "From", "Bytes received from peers.")
	failures := counter("peer_sent_failures_total", "To", "Peer streams that failed to open or broke.")
	roundTrips := prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Namespace: "etcd", Subsystem: "network", Name: "peer_round_trip_time_seconds",
		Help: "Peer round-trip time in seconds.", Buckets: prometheus.ExponentialBuckets(0.0001, 2, 16),
	}, []string{"To"})
	connectFailing := prometheus.NewGaugeVec(prometheus.GaugeOpts{
		Namespace: "latchkey", Subsystem: "peer", Name: "connect_failing",
		Help: "1 if new connections to the peer fail although an existing one works.",
	}, []string{"To"})
	m.Registry.MustRegister(roundTrips, connectFailing)
	return func(node uint64) peer.Traffic {
		name := strconv.FormatUint(node, 16)
		return traffic{
			sent: sent.WithLabelValues(name), received: received.WithLabelValues(name), failures: failures.WithLabelValues(name),
			roundTrips: roundTrips.WithLabelValues(name), connectFailing: connectFailing.WithLabelValues(name),
		}
	}
}

// Sent counts bytes sent.
func (t traffic) Sent(bytes int) { t.sent.Add(float64(bytes)) }

// Received counts bytes received.
func (t traffic) Received(bytes int) { t.received.Add(float64(bytes)) }

// SendFailed counts a stream that failed.
func (t traffic) SendFailed() { t.failures.Inc() }

// ConnectFailing records whether new connections fail.
func (t traffic) ConnectFailing(failing bool) {
	if failing {
		t.connectFailing.Set(1)
	} else {
		t.connectFailing.Set(0)
	}
}

// RoundTrip measures the round trip of a ping.
func (t traffic) RoundTrip(took time.Duration) { t.roundTrips.Observe(took.Seconds()) }

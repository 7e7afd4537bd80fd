package node

import (
	"math"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
)

// expiryMetrics exports when the node's own certificates expire. A pointer is nil if its port has no TLS.
type expiryMetrics struct {
	client, peer atomic.Pointer[certificates]
}

func (e *expiryMetrics) register(r *prometheus.Registry) {
	for port, certs := range map[string]*atomic.Pointer[certificates]{"client": &e.client, "peer": &e.peer} {
		r.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Namespace: "latchkey", Name: "certificate_expiry_timestamp_seconds", ConstLabels: prometheus.Labels{"certificate": port},
			Help: "Unix time at which the node's certificate expires, or +Inf without TLS.",
		}, func() float64 {
			if c := certs.Load(); c != nil {
				return float64(c.newest().expires.Unix())
			}
			return math.Inf(1)
		}))
	}
}

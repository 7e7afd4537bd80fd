package metrics

import (
	"math"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// Expiry exports when the certificates of a port expire. It is safe for concurrent use.
type Expiry struct {
	// expires is nil if the port has no TLS.
	expires atomic.Pointer[func() time.Time]
}

// Follow sets the function that returns the time.
func (e *Expiry) Follow(expires func() time.Time) { e.expires.Store(&expires) }

func (e *Expiry) collector(port string) prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Namespace: "latchkey", Name: "certificate_expiry_timestamp_seconds", ConstLabels: prometheus.Labels{"certificate": port},
		Help: "Unix time of the first expiry among a port's certificates, their chains and its trusted CAs, or +Inf without TLS.",
	}, func() float64 {
		if expires := e.expires.Load(); expires != nil {
			return float64((*expires)().Unix())
		}
		return math.Inf(1)
	})
}

package metrics

import (
	"slices"
	"strconv"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"
)

// applySeries caches the few series of the apply histogram, so that a command needs no label lookup. A series is still
// created on first use.
type applySeries struct {
	known atomic.Pointer[[]outcomeSeries]
}

type outcomeSeries struct {
	operation string
	rejected  bool
	observer  prometheus.Observer
}

func (a *applySeries) get(vec *prometheus.HistogramVec, operation string, rejected bool) prometheus.Observer {
	var known []outcomeSeries
	if p := a.known.Load(); p != nil {
		known = *p
	}
	for _, s := range known {
		if s.rejected == rejected && s.operation == operation {
			return s.observer
		}
	}
	observer := vec.WithLabelValues("v3", operation, strconv.FormatBool(!rejected))
	// This may overwrite a concurrent addition, which its next command repeats.
	a.known.Store(new(append(slices.Clip(known), outcomeSeries{operation, rejected, observer})))
	return observer
}

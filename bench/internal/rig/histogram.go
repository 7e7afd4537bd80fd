package rig

import (
	"encoding/json"
	"errors"
	"math/bits"
	"time"
)

// precision is the number of bits that a bucket keeps after the leading one: quantiles are within 0.1%.
const precision = 10

// Histogram counts latencies in bounded memory.
type Histogram struct {
	buckets []bucket
	count   int
}

type bucket struct {
	count   int
	longest time.Duration
}

// Count returns the number of latencies.
func (h *Histogram) Count() int { return h.count }

// Add counts a latency.
func (h *Histogram) Add(d time.Duration) { h.add(d, 1) }

// Merge counts all latencies of another histogram.
func (h *Histogram) Merge(other Histogram) {
	for _, b := range other.buckets {
		h.add(b.longest, b.count)
	}
}

// MarshalJSON writes a pair for each bucket in use: its longest latency in nanoseconds, and its count.
func (h *Histogram) MarshalJSON() ([]byte, error) {
	var pairs [][2]int64
	for _, b := range h.buckets {
		if b.count > 0 {
			pairs = append(pairs, [2]int64{int64(b.longest), int64(b.count)})
		}
	}
	return json.Marshal(pairs)
}

// UnmarshalJSON reads the output of MarshalJSON.
func (h *Histogram) UnmarshalJSON(text []byte) error {
	var pairs [][2]int64
	if err := json.Unmarshal(text, &pairs); err != nil {
		return err
	}
	*h = Histogram{}
	for _, p := range pairs {
		if p[0] < 0 || p[1] < 1 {
			return errors.New("a histogram has an invalid bucket")
		}
		h.add(time.Duration(p[0]), int(p[1]))
	}
	return nil
}

func (h *Histogram) add(d time.Duration, n int) {
	us := uint64(max(d.Microseconds(), 0))
	shift := max(bits.Len64(us)-precision-1, 0)
	i := shift<<precision + int(us>>shift)
	if i >= len(h.buckets) {
		h.buckets = append(h.buckets, make([]bucket, i+1-len(h.buckets))...)
	}
	b := &h.buckets[i]
	b.count, b.longest = b.count+n, max(b.longest, d)
	h.count += n
}

// Quantile returns the longest latency in the bucket of quantile q, or 0 if there is none.
func (h *Histogram) Quantile(q float64) time.Duration {
	rank := int(q * float64(h.count-1))
	for _, b := range h.buckets {
		rank -= b.count
		if rank < 0 {
			return b.longest.Round(time.Microsecond)
		}
	}
	return 0
}

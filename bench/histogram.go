package main

import (
	"math/bits"
	"time"
)

// precision is the number of bits that a bucket keeps after the leading one: quantiles are within 0.1%.
const precision = 10

// histogram counts latencies in bounded memory.
type histogram struct {
	buckets []bucket
	count   int
}

type bucket struct {
	count   int
	longest time.Duration
}

func (h *histogram) add(d time.Duration) {
	us := uint64(max(d.Microseconds(), 0))
	shift := max(bits.Len64(us)-precision-1, 0)
	i := shift<<precision + int(us>>shift)
	if i >= len(h.buckets) {
		h.buckets = append(h.buckets, make([]bucket, i+1-len(h.buckets))...)
	}
	b := &h.buckets[i]
	b.count, b.longest = b.count+1, max(b.longest, d)
	h.count++
}

// quantile returns the longest latency in the bucket of quantile q, or 0 if there is none.
func (h *histogram) quantile(q float64) time.Duration {
	rank := int(q * float64(h.count-1))
	for _, b := range h.buckets {
		if rank -= b.count; rank < 0 {
			return b.longest.Round(time.Microsecond)
		}
	}
	return 0
}

package main

import (
	"fmt"
	"strings"
)

// overloaded is the busy share of the machine above which it limits the nodes.
const overloaded = 0.9

// subject identifies a line of the table.
type subject struct {
	binary, row string
	layout      layout
	workload    workload
	// clients is the number of clients with -latency, and 0 with caps.
	clients int
}

// names returns the names of the binary, the row and the workload.
func (s subject) names() []string {
	work := s.workload.name
	if s.clients > 0 {
		work = fmt.Sprintf("%s-%d", work, s.clients)
	}
	return []string{s.binary, s.row, work}
}

// result is the measurement of one deployment.
type result struct {
	// rate is in lock cycles per second, cpu in microseconds per cycle, and p50 and p99 in milliseconds.
	rate, cpu, p50, p99 float64
	// shares has the share of its cap that each node used. It has no meaning without caps.
	shares     []float64
	errors     int
	firstError error
}

// sample is the measurement of a subject in one round.
type sample struct {
	subject
	result
	// reference is zero without caps.
	reference result
	round     int
	// machine is the busy share of all cores.
	machine float64
}

func (s sample) ratio() float64 { return s.rate / s.reference.rate }

func (s sample) meanShare() (mean float64) {
	for _, share := range s.shares {
		mean += share / float64(len(s.shares))
	}
	return mean
}

// String formats the sample as one line.
func (s sample) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "round %d, %s: ", s.round, strings.Join(s.names(), " "))
	if s.clients > 0 {
		fmt.Fprintf(&b, "%.0f cycles/s, server %.0f µs", s.rate, s.cpu)
	} else {
		fmt.Fprintf(&b, "ratio %.2f, %.0f cycles/s (reference %.0f), server %.0f µs (%.0f), caps used %s (%s)",
			s.ratio(), s.rate, s.reference.rate, s.cpu, s.reference.cpu, percentages(s.shares), percentages(s.reference.shares))
	}
	fmt.Fprintf(&b, ", p50 %.2f ms, p99 %.2f ms, errors %d, machine %.0f%%", s.p50, s.p99, s.errors+s.reference.errors, 100*s.machine)
	if s.machine > overloaded {
		b.WriteString(" (overloaded)")
	}
	if s.firstError != nil {
		fmt.Fprintf(&b, ", first error: %v", s.firstError)
	}
	if s.reference.firstError != nil {
		fmt.Fprintf(&b, ", first error of the reference: %v", s.reference.firstError)
	}
	return b.String()
}

func percentages(shares []float64) string {
	var words []string
	for _, share := range shares {
		words = append(words, fmt.Sprintf("%.0f", 100*share))
	}
	return strings.Join(words, " ") + "%"
}

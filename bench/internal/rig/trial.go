package rig

import (
	"encoding/json"
	"fmt"
	"os"
	"time"
)

// LateAfter is the latency above which a trial counts an acquire as late.
const LateAfter = 10 * time.Millisecond

// Trial is a measurement of lock cycles at a fixed rate, or the sum of several.
type Trial struct {
	// Rate is the scheduled number of cycles per second, of all shares together.
	Rate int `json:"rate"`
	// Elapsed lasts until the last cycle has ended, so it exceeds the schedule under overload.
	Elapsed time.Duration `json:"elapsed"`
	// Times has the latencies of the acquires, from their scheduled starts. Late counts those above LateAfter.
	Times Histogram `json:"times"`
	Late  int       `json:"late"`
	Usage Usage     `json:"usage"`
}

// Add pools a trial that ran at another time.
func (t *Trial) Add(other Trial) {
	t.Elapsed += other.Elapsed
	t.Late += other.Late
	t.Times.Merge(other.Times)
	t.Usage.add(other.Usage, 1)
}

// TrialColumns and TrialAlignment are the two header lines of a Markdown table of [Trial.Row].
const (
	TrialColumns = "| cycles/s | achieved | seconds | p50, ms | p99, ms | above 10 ms | server CPU, us/cycle | client CPU, us/cycle " +
		"| steal | client collections |"
	TrialAlignment = "|--:|--:|--:|--:|--:|--:|--:|--:|--:|--:|"
)

// Row formats a trial that has at least one cycle.
func (t *Trial) Row() string {
	cycles, u, server := float64(t.Times.Count()), t.Usage, "?"
	if u.ServerCPU > 0 {
		server = fmt.Sprintf("%.0f", u.ServerCPU.Seconds()*1e6/cycles)
	}
	return fmt.Sprintf("| %d | %.0f | %.0f | %.2f | %.2f | %.2f%% | %s | %.0f | %.1f%% | %d |",
		t.Rate, cycles/t.Elapsed.Seconds(), t.Elapsed.Seconds(), t.Times.Quantile(0.5).Seconds()*1000, t.Times.Quantile(0.99).Seconds()*1000,
		100*float64(t.Late)/cycles, server, u.ClientCPU.Seconds()*1e6/cycles, 100*float64(u.StolenTicks)/float64(max(u.Ticks, 1)), u.Collections)
}

// Plan has the settings on which all shares of a load must agree. Clients and Conns are totals.
type Plan struct {
	Shares    int           `json:"shares"`
	Start     string        `json:"start"`
	Endpoints string        `json:"endpoints"`
	Store     string        `json:"store"`
	Clients   int           `json:"clients"`
	Conns     int           `json:"conns"`
	Warmup    time.Duration `json:"warmup"`
	Length    time.Duration `json:"length"`
	TLS       bool          `json:"tls"`
	Login     bool          `json:"login"`
}

// Record is the file that `bench -out` writes.
type Record struct {
	Plan Plan `json:"plan"`
	// Share counts from 1.
	Share  int     `json:"share"`
	Trials []Trial `json:"trials"`
}

// ReadRecord reads and checks a file.
func ReadRecord(path string) (r Record, _ error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return r, err
	}
	if err := json.Unmarshal(text, &r); err != nil {
		return r, fmt.Errorf("%s is not the result of a finished run: %w", path, err)
	}
	valid := r.Share >= 1 && r.Share <= r.Plan.Shares && len(r.Trials) > 0
	for _, t := range r.Trials {
		valid = valid && t.Times.Count() > 0 && t.Elapsed > 0
	}
	if !valid {
		return r, fmt.Errorf("%s is not the result of a finished run", path)
	}
	return r, nil
}

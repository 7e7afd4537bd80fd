package reports

import (
	"slices"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/cpu"
)

// A node is saturated from an interval in which it has used this share of its limit, until it uses less than the lower one.
// The gap exceeds what it saves by sending routing clients to its followers, so that does not end the state.
const saturatedFrom, saturatedDownTo = 0.8, 0.3

// CPU is a node's use of CPU. It is zero if it is unknown.
type CPU struct {
	// Used is the average of the last ten seconds. It and Limit are in cores.
	Used, Limit float64
	// Saturated says that the node has run short of CPU, and that its load has not ended since.
	Saturated bool
}

// CPU returns a node's use of CPU, or the zero value if it has not reported any recently.
func (b *Board) CPU(node uint64) CPU {
	b.mu.RLock()
	defer b.mu.RUnlock()
	if s := b.nodes[node]; time.Since(s.at) < freshFor {
		return s.cpu
	}
	return CPU{}
}

// cpuMeter keeps the readings of the last rateWindow, oldest first. It is not safe for concurrent use.
type cpuMeter struct {
	readings  []cpuReading
	saturated bool
}

type cpuReading struct {
	at   time.Time
	used time.Duration
}

// coresSince returns the average use since an earlier reading.
func (r cpuReading) coresSince(earlier cpuReading) float64 {
	return (r.used - earlier.used).Seconds() / r.at.Sub(earlier.at).Seconds()
}

// add records a reading, and returns the use since the oldest one.
func (m *cpuMeter) add(r cpu.Reading) CPU {
	if r.Cores == 0 {
		return CPU{}
	}
	now := cpuReading{time.Now(), r.Used}
	for len(m.readings) > 0 && now.at.Sub(m.readings[0].at) > rateWindow {
		m.readings = m.readings[1:]
	}
	m.readings = append(m.readings, now)
	// Reports can follow each other closely, and a short span says little.
	usable := slices.IndexFunc(m.readings, func(earlier cpuReading) bool { return now.at.Sub(earlier.at) < Interval/2 })
	if usable == 0 {
		return CPU{}
	}
	average, latest := now.coresSince(m.readings[0]), now.coresSince(m.readings[usable-1])
	m.saturated = latest >= saturatedFrom*r.Cores || m.saturated && max(average, latest) >= saturatedDownTo*r.Cores
	return CPU{Used: average, Limit: r.Cores, Saturated: m.saturated}
}

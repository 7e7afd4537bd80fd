package reports

import (
	"time"

	"github.com/latchkey-db/latchkey/internal/base/cpu"
)

// CPU is a node's use of CPU. It is zero if it is unknown.
type CPU struct {
	// Used is the average of the last ten seconds. It and Limit are in cores.
	Used, Limit float64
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
	readings []cpuReading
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
	if now.at.Sub(m.readings[0].at) < Interval/2 {
		return CPU{}
	}
	return CPU{Used: now.coresSince(m.readings[0]), Limit: r.Cores}
}

package reports

import (
	"time"

	"github.com/latchkey-db/latchkey/internal/base/cpu"
)

// CPU is a node's use of CPU over the last ten seconds, in cores. It is zero if it is unknown.
type CPU struct{ Used, Limit float64 }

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
type cpuMeter struct{ readings []cpuReading }

type cpuReading struct {
	at   time.Time
	used time.Duration
}

// add records a reading, and returns the use since the oldest one.
func (m *cpuMeter) add(r cpu.Reading) CPU {
	if r.Cores == 0 {
		return CPU{}
	}
	now := time.Now()
	for len(m.readings) > 0 && now.Sub(m.readings[0].at) > rateWindow {
		m.readings = m.readings[1:]
	}
	m.readings = append(m.readings, cpuReading{now, r.Used})
	first := m.readings[0]
	if now.Sub(first.at) < Interval/2 {
		return CPU{}
	}
	return CPU{Used: (r.Used - first.used).Seconds() / now.Sub(first.at).Seconds(), Limit: r.Cores}
}

package reports

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/cpu"
)

func TestSaturationOutlastsItsRelief(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var m cpuMeter
		reading := cpu.Reading{Cores: 2}
		m.add(reading)
		for i, step := range []struct {
			share     float64
			lasts     time.Duration
			saturated bool
		}{
			{0.7, 20 * time.Second, false},
			{1, time.Millisecond, false},
			{0.9, time.Second, true},
			{0.4, time.Minute, true},
			{0, time.Second, true},
			{0.2, 10 * time.Second, false},
		} {
			var got CPU
			for left := step.lasts; left > 0; left -= Interval {
				span := min(left, Interval)
				time.Sleep(span)
				reading.Used += time.Duration(float64(span) * step.share * reading.Cores)
				got = m.add(reading)
			}
			if got.Saturated != step.saturated {
				t.Errorf("step %d ends with %+v", i, got)
			}
		}
	})
}

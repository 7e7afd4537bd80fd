package health

import (
	"fmt"

	"github.com/latchkey-db/latchkey/internal/placement/vitals"
)

func (c *checking) checkRestore() {
	if age := c.least(vitals.RestoreAge); age < restoreNotice.Seconds() {
		c.warnings.add(fmt.Sprintf("the cluster restored a backup automatically %v ago, and lost all writes after that backup", seconds(age)),
			"find out why every node lost its data, and make sure that the old volumes do not return")
	}
}

// least returns a metric's lowest value among the nodes that export it, or vitals.Infinite.
func (c *checking) least(m vitals.Metric) float64 {
	value := vitals.Infinite
	for _, p := range c.Probes {
		if p.Vitals.Has(m) {
			value = min(value, p.Vitals.Sum(m).Value)
		}
	}
	return value
}

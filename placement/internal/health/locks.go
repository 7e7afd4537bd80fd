package health

import (
	"fmt"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/placement/vitals"
)

// The thresholds of the lock alerts in deploy/prometheus/alerts.yaml.
const (
	failedShare  = 0.05
	manyExpiries = 3
)

func (c *checking) checkLocks() {
	var failed vitals.Series
	for _, p := range c.Probes {
		failed = failed.Add(p.Vitals.Series[vitals.Acquires]["failed"])
	}
	if all := c.sum(vitals.Acquires); failed.Increase > failedShare*all.Increase {
		to := &c.warnings // one failover must not fail the check for five minutes
		if failed.Earlier > failedShare*all.Earlier {
			to = &c.problems
		}
		to.add(fmt.Sprintf("%.0f of %.0f acquire requests failed in the last 5 minutes", failed.Increase, all.Increase), "see the clients' errors and the nodes' logs")
	}
	if n := c.sum(vitals.Expiries).Increase; n >= manyExpiries {
		const remedy = "look for clients that crash or pause, or raise their TTLs"
		c.warnings.addLinked(fmt.Sprintf("%.0f held locks expired in the last 15 minutes", n), "run latchkey locks expired, and "+remedy,
			&latchkeyv1.ConsoleRemedy{Text: remedy, Page: latchkeyv1.ConsoleRemedy_PAGE_EXPIRIES})
	}
	if c.sum(vitals.Deadlocks).Increase > 0 {
		c.warnings.add("clients deadlocked in the last 15 minutes", "make them acquire their locks in one order")
	}
}

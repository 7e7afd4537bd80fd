package health

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/base/bounded"
	"github.com/latchkey-db/latchkey/placement/vitals"
)

// The thresholds of the lock alerts in deploy/prometheus/alerts.yaml.
const (
	failedShare  = 0.05
	manyExpiries = 3
)

// maxNamed bounds the warnings that name a lock, and those that name a prefix.
const maxNamed = 10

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
	c.checkLongWaits()
	c.checkExpiries()
	if c.sum(vitals.Deadlocks).Increase > 0 {
		c.warnings.add("clients deadlocked in the last 15 minutes", "make them acquire their locks in one order")
	}
}

// checkLongWaits names the locks with the longest waits, and counts the others.
func (c *checking) checkLongWaits() {
	var waits []vitals.LongWait
	for _, p := range c.Probes {
		waits = append(waits, p.Vitals.LongWaits...)
	}
	slices.SortFunc(waits, func(a, b vitals.LongWait) int {
		return cmp.Or(cmp.Compare(b.Wait, a.Wait), strings.Compare(a.Lock, b.Lock))
	})
	// A shard's former leader reports its locks until its next round.
	all, seen := int(c.sum(vitals.LongWaits).Value), make(map[string]bool)
	waits = slices.DeleteFunc(waits, func(w vitals.LongWait) bool {
		repeated := seen[w.Lock]
		seen[w.Lock] = true
		if repeated {
			all--
		}
		return repeated
	})
	vitals.AlternateTenants(waits, func(w vitals.LongWait) string { return w.Prefix })
	waits = waits[:min(len(waits), maxNamed)]
	for _, w := range waits {
		c.warnOfWait(w)
	}
	if others := all - len(waits); others > 0 && len(waits) == maxNamed {
		c.warnings.addLinked(fmt.Sprintf("further locks with a long wait: %d", others), "run latchkey locks ls --by-wait",
			&latchkeyv1.ConsoleRemedy{Text: "sort the locks by their longest wait", Page: latchkeyv1.ConsoleRemedy_PAGE_LOCKS})
	}
}

// plainName matches the names that a shell takes as one argument, and the command not as a flag.
var plainName = regexp.MustCompile(`^[\w/][\w/.:@-]*$`)

func (c *checking) warnOfWait(w vitals.LongWait) {
	action, name := "stop the holder if it hangs", "NAME"
	if w.Holders == 0 {
		action = "wait for its end, or force-release it"
	}
	if plainName.MatchString(w.Lock) {
		name = w.Lock
	}
	const normal = "if such waits are normal, raise or turn off the threshold with latchkey quota set PREFIX --long-wait"
	c.warnings.addLinked(describeWait(w), fmt.Sprintf("run latchkey locks show %s, and %s; %s", name, action, normal), linkToLock(w, action))
}

// linkToLock omits names that are not UTF-8, which a response cannot carry.
func linkToLock(w vitals.LongWait, text string) *latchkeyv1.ConsoleRemedy {
	link := &latchkeyv1.ConsoleRemedy{Text: text, Page: latchkeyv1.ConsoleRemedy_PAGE_LOCKS}
	if utf8.ValidString(w.Lock) {
		link.Lock = w.Lock
	}
	// The quota of "a/" also covers the lock "a", which a list of that prefix omits.
	if utf8.ValidString(w.Prefix) && strings.HasPrefix(w.Lock, w.Prefix) {
		link.Prefix = w.Prefix
	}
	return link
}

func describeWait(w vitals.LongWait) string {
	waiters := fmt.Sprintf("%d waiters", w.Waiters)
	switch w.Waiters {
	case 0:
		waiters = "no waiter at the moment"
	case 1:
		waiters = "1 waiter"
	}
	text := fmt.Sprintf("the lock %q has been awaited for %s, and has %s", bounded.Excerpt(w.Lock), timeOrBound(w.Wait, w.WaitAtLeast), waiters)
	if w.Holders == 0 {
		return text + "; a lock delay or minimum hold blocks it"
	}
	text += fmt.Sprintf("; %q has held it for %s", w.Holder, timeOrBound(w.Held, w.HeldAtLeast))
	if w.Holders > 1 {
		text += fmt.Sprintf(", as the oldest of %d holders", w.Holders)
	}
	return text
}

func timeOrBound(d time.Duration, bound bool) string {
	if bound {
		return "at least " + d.Truncate(time.Second).String()
	}
	return d.Truncate(time.Second).String()
}

// checkExpiries warns of the prefixes with the most expiries.
func (c *checking) checkExpiries() {
	counts := make(map[string]float64)
	for _, p := range c.Probes {
		for label, s := range p.Vitals.Series[vitals.Expiries] {
			counts[label] += s.Increase
		}
	}
	maps.DeleteFunc(counts, func(_ string, n float64) bool { return n < manyExpiries })
	most := slices.SortedFunc(maps.Keys(counts), func(a, b string) int { return cmp.Or(cmp.Compare(counts[b], counts[a]), strings.Compare(a, b)) })
	const remedy = "look for clients that crash or pause, or raise their TTLs"
	for _, label := range most[:min(len(most), maxNamed)] {
		under := ""
		if label != "" {
			under = ` under "` + label + `"`
		}
		prefix, _ := strconv.Unquote(`"` + label + `"`) // the inverse of keys.Label
		c.warnings.addLinked(fmt.Sprintf("%.0f held locks%s expired in the last 15 minutes", counts[label], under), "run latchkey locks expired, and "+remedy,
			&latchkeyv1.ConsoleRemedy{Text: remedy, Page: latchkeyv1.ConsoleRemedy_PAGE_EXPIRIES, Prefix: strings.ToValidUTF8(prefix, "")})
	}
}

// Package probation provides the waiting period that keeps a flapping node from regaining a role at once.
package probation

import (
	"time"

	"github.com/latchkey-db/latchkey/internal/base/timing"
)

// Terms set the lengths of a probation.
type Terms struct {
	// Initial applies before any failure. First applies after one, and doubles with each further one, up to Max.
	Initial, First, Max time.Duration
	// Forgive is the time served after which the failures are forgotten, or 0 for never.
	Forgive time.Duration
}

// Probation is a waiting period that doubles with each failure. It reads no clock: its owner adds the time that it
// has observed, so a suspended process ends no probation. The zero value has no failures and has served no time.
type Probation struct {
	failures int
	served   time.Duration
}

// Fail restarts the probation and lengthens it.
func (p *Probation) Fail() {
	p.failures++
	p.Restart()
}

// Restart restarts the probation at its present length.
func (p *Probation) Restart() { p.served = 0 }

// Serve adds time without a failure.
func (p *Probation) Serve(t Terms, elapsed time.Duration) {
	p.served += elapsed
	if t.Forgive != 0 && p.served >= t.Forgive {
		p.failures = 0
	}
}

// Failures returns the number of failures that have not been forgiven.
func (p *Probation) Failures() int { return p.failures }

// Left returns the time that remains to be served.
func (p *Probation) Left(t Terms) time.Duration { return max(p.length(t)-p.served, 0) }

// Over reports whether the probation has been served.
func (p *Probation) Over(t Terms) bool { return p.Left(t) == 0 }

func (p *Probation) length(t Terms) time.Duration {
	if p.failures == 0 {
		return t.Initial
	}
	backoff := timing.Backoff{First: t.First, Max: t.Max}
	return backoff.After(p.failures)
}

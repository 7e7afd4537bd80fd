package hedge

import (
	"container/list"
	"context"
	"sync"
	"time"
)

const (
	// MinPatience is how long a call may take before it is overdue, unless a node is known to be bad.
	MinPatience = 3 * Delay
	// Patience is patienceFactor times the latency, up to maxPatience.
	patienceFactor, maxPatience = 4, 8 * time.Second
	// Timeout exceeds the server's own timeout of a call.
	Timeout = 10 * time.Second
	// memory is how long a latency, a backoff or the evidence of a bad node lasts.
	memory = 15 * time.Second
	// responsesPerProbe prompt responses permit one probe, and evidence permits turnsPerEvidence.
	responsesPerProbe, turnsPerEvidence = 10, 4
)

// Pacer decides when a client may repeat a call that has had no response. All its calls share one Pacer.
// It is safe for concurrent use, and the zero value is ready to use.
type Pacer struct {
	probes Schedule

	// mu protects the remaining fields.
	mu      sync.Mutex
	latency time.Duration
	// These are the times of the last response, rise of the latency, response from a long backlog, and evidence.
	observed, raised, backlogged, evidence time.Time
	prompt                                 int
	// overdue has a context.CancelFunc for each caller of Turn.
	overdue list.List
	// timer is nil before the first Turn. Invariant: it is pending unless overdue is empty.
	timer *time.Timer
}

// Observe records a response to an attempt. A frozen node or an unavailable shard sends none, and so delays no probe.
//
// One stall is no overload, and must not delay the next failover for long. So the latency rises only to the current
// patience, and only once for attempts that were in flight together.
func (p *Pacer) Observe(began time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if began.Sub(p.observed) > memory {
		p.latency = 0
	}
	p.observed = time.Now()
	took := p.observed.Sub(began)
	if took <= p.latency {
		p.latency = max(took, p.latency/2)
	} else if !began.Before(p.raised) {
		p.latency, p.raised = min(took, max(patienceFactor*p.latency, MinPatience), maxPatience/patienceFactor), p.observed
	}
	switch {
	case took > Timeout/2:
		p.backlogged = p.observed
	case took < MinPatience:
		p.prompt++
		if p.prompt%responsesPerProbe == 0 {
			p.admitLocked()
		}
	}
}

// Latency returns the estimate of the response time.
func (p *Pacer) Latency() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.observed) > memory {
		return 0
	}
	return p.latency
}

// Patience returns how long an attempt may take before it is overdue.
func (p *Pacer) Patience() time.Duration {
	usual := patienceFactor * p.Latency()
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.evidence) < memory {
		return max(usual, Delay)
	}
	return max(usual, MinPatience)
}

// Backlogged reports whether very late responses are arriving. An attempt that is older than Timeout may then be merely queued.
func (p *Pacer) Backlogged() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return time.Since(p.backlogged) < Timeout
}

// Turn waits until an overdue call may be repeated: as the client's next probe, or because it has timed out.
// It returns false if ctx ends first. Calls that are old or have been repeated go last, because they are more likely
// to wait for an unavailable shard.
func (p *Pacer) Turn(ctx context.Context, repeated bool) bool {
	if ctx.Err() != nil {
		return false
	}
	waiting, admit := context.WithCancel(ctx)
	defer admit()
	p.mu.Lock()
	element := p.overdue.PushFront(admit)
	if repeated {
		p.overdue.MoveToBack(element)
	}
	p.mu.Unlock()
	p.probe()
	for waiting.Err() == nil {
		select {
		case <-waiting.Done():
		case <-time.After(Jitter(Timeout)):
			if !p.Backlogged() {
				admit()
			}
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.overdue.Remove(element)
	return ctx.Err() == nil
}

// probe admits an overdue call if the schedule allows it, and sets the timer for the others.
func (p *Pacer) probe() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.overdue.Len() > 0 && p.probes.Take() {
		p.admitLocked()
	}
	switch {
	case p.overdue.Len() == 0:
	case p.timer == nil:
		p.timer = time.AfterFunc(p.probes.Wait(), p.probe)
	default:
		p.timer.Reset(p.probes.Wait())
	}
}

func (p *Pacer) admitLocked() {
	if next := p.overdue.Front(); next != nil {
		admit, _ := p.overdue.Remove(next).(context.CancelFunc)
		admit()
	}
}

// Overtook records a response to an attempt that began at began, while one that began at other has none.
func (p *Pacer) Overtook(other, began time.Time) {
	if took := time.Since(began); time.Since(other) > 2*took {
		p.Evidence()
	} else if other.After(began) {
		p.probes.Futile(took)
	}
}

// Evidence records that one path has failed while another works. Repeats are then likely to succeed.
func (p *Pacer) Evidence() {
	p.probes.hurry()
	p.mu.Lock()
	p.evidence = time.Now()
	for range turnsPerEvidence - 1 {
		p.admitLocked()
	}
	p.mu.Unlock()
	p.probe()
}

package job

import (
	"slices"
	"syscall"
	"time"

	"github.com/latchkey-db/latchkey/cmd/command/job/watchdog"
)

const (
	// senderTime is how long a sender may take to signal all processes of a service.
	senderTime = 100 * time.Millisecond
	// canaryTime bounds the wait for the canary's reply on a busy machine.
	canaryTime = time.Second
)

// origins finds out which other processes have received a signal that the owner has received.
type origins struct {
	// ping asks the canary for a reply, which follows its reports of all earlier signals. It is nil without a canary.
	ping           func()
	pings, replies int
	// beforeStart has the signals that the watchdog has reported before the command's start.
	beforeStart []syscall.Signal
	// open has the undecided signals, the oldest first.
	open []*sighting
}

// sighting merges the deliveries of one signal within senderTime.
type sighting struct {
	signal                  syscall.Signal
	since                   time.Time
	owner, canary, watchdog bool
	// early is set if the canary's report has preceded its first reply.
	early bool
	// ping is the number of the ping that ends the sighting, or 0 before that is sent.
	ping int
}

// decision is the order that relays a signal.
type decision struct {
	signal syscall.Signal
	order  watchdog.Kind
	// noCanary is set if there was no canary.
	noCanary bool
}

// watch begins to use a canary, after the command has started. A signal that the canary reports before its first reply
// can have preceded the command. The watchdog has then received it too, because it was still in the process group.
func (o *origins) watch(ping func()) {
	o.ping, o.pings = ping, 1
	ping()
}

// expect opens a sighting, if there is none for the signal.
func (o *origins) expect(s syscall.Signal, now time.Time) *sighting {
	for _, v := range o.open {
		if v.signal == s {
			return v
		}
	}
	v := &sighting{signal: s, since: now}
	o.open = append(o.open, v)
	return v
}

func (o *origins) fromOwner(s syscall.Signal, now time.Time) { o.expect(s, now).owner = true }

func (o *origins) fromWatchdog(s syscall.Signal, now time.Time) { o.expect(s, now).watchdog = true }

// fromCanary takes a report, in which signal 0 is a reply to a ping. alive is false once the canary has exited.
func (o *origins) fromCanary(s syscall.Signal, alive bool, now time.Time) {
	switch {
	case !alive:
		o.ping = nil
	case s == 0:
		o.replies++
	default:
		v := o.expect(s, now)
		v.canary, v.early = true, v.early || o.replies == 0
	}
}

func (o *origins) forget(s syscall.Signal) {
	o.open = slices.DeleteFunc(o.open, func(v *sighting) bool { return v.signal == s })
}

func (o *origins) idle() bool { return len(o.open) == 0 }

// wake returns a channel that fires when decide has work that needs no further report.
func (o *origins) wake(now time.Time) <-chan time.Time {
	if o.idle() {
		return nil
	}
	wait := senderTime
	if o.open[0].ping != 0 {
		wait += canaryTime
	}
	return time.After(o.open[0].since.Add(wait).Sub(now))
}

// decide returns the signals that are ready to be relayed, in the order of their arrival.
func (o *origins) decide(now time.Time) (decisions []decision) {
	for ; !o.idle() && o.complete(o.open[0], now); o.open = o.open[1:] {
		v := o.open[0]
		d := decision{signal: v.signal, order: watchdog.RelayToAll, noCanary: o.ping == nil}
		switch {
		case !v.owner:
			continue
		case v.early && (v.watchdog || slices.Contains(o.beforeStart, v.signal)): // a duplicate is better than a loss
		case v.canary && v.watchdog:
			d.order = watchdog.RelayToNone
		case v.canary:
			d.order = watchdog.RelayOutsideGroup
		}
		decisions = append(decisions, d)
	}
	return decisions
}

// complete reports whether the helpers have had their time to report a signal. It pings the canary when that is due.
func (o *origins) complete(v *sighting, now time.Time) bool {
	switch {
	case now.Sub(v.since) < senderTime:
		return false
	case o.ping == nil || v.canary:
		return true
	case v.ping == 0:
		o.pings++
		v.ping, v.since = o.pings, now.Add(-senderTime) // the canary gets all of its time, even if the owner is late
		o.ping()
	}
	return o.replies >= v.ping || now.Sub(v.since) >= senderTime+canaryTime
}

package raft

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// Proposal is a command for a shard's log.
type Proposal struct {
	// Kind and Payload make up the command. The caller must not modify the payload after submitting it.
	Kind    Kind
	Payload []byte
	// Revisions is how many consecutive revisions the command needs from the oracle. It may be 0.
	Revisions int
	// CrossShard says that other shards may also apply changes at these revisions.
	CrossShard bool
	// Announces marks a command, such as a Prepare, whose transaction gets its revision only after the command has applied.
	// Revisions must be 0. The command carries a lower bound instead: the highest revision used or closed so far. CloseRevision
	// treats the command as a write at the next revision.
	Announces bool
	// Follows orders a command that takes no revision: it enters the log after all commands to which this leader has
	// assigned revisions up to Follows. 0 allows any position.
	Follows int64
	// Writes are the keys that the command may write. It is used only with Revisions or Announces.
	Writes Writes
	// ID is set for a command that another node has forwarded. If it is zero, the leader generates one.
	ID CommandID
	// Term is the only term in which the command may be proposed; 0 allows any.
	Term uint64
	// Patience says whether the command may be deferred to share an entry with a later one.
	Patience Patience
	Priority Priority
}

// Priority says how much of the leader's queue a command may use. It does not change the order of commands.
type Priority uint8

const (
	// Internal is for the server's own commands, such as lease expiry. It has the highest queue limit.
	Internal Priority = iota
	// Release is for a client's lock releases, cancellations and revocations. Its queue limit is higher than Ordinary's.
	Release
	// Ordinary is for a client's other commands.
	Ordinary
)

// queueLimit returns the length of the queue at which a command is refused.
func (p Priority) queueLimit() int { return maxQueue * int(1+Ordinary-p) }

// Writes are the keys that a command may write.
type Writes struct {
	// Unknown says that the keys are known only at apply, so the command may write any key.
	Unknown bool
	Spans   []keys.Span
}

// touches reports whether one of the spans may be written.
func (w *Writes) touches(spans []keys.Span) bool {
	if w.Unknown {
		return true
	}
	for _, s := range w.Spans {
		if slices.ContainsFunc(spans, s.Overlaps) {
			return true
		}
	}
	return false
}

// Outcome is the result of a proposed command.
type Outcome struct {
	// Result is the state machine's result. It is valid if Err is nil.
	Result any
	Err    error
	// Applied says that the command reached the state machine, so a non-nil Err is the machine's rejection.
	Applied bool
}

// call is a pending command together with the callback that receives its outcome.
//
// A call is in exactly one stage at a time: in a queue of the leader, in an oracle request, in a ready group, in one
// in-flight batch, or settled (its outcome has been delivered). It is settled once.
type call struct {
	// Proposal.Payload is nil if fill builds the payload.
	Proposal
	// rev is the command's first revision, or the lower bound that an announcing command carries; otherwise 0.
	rev int64
	// fill builds the payload when the command is proposed, or returns false to withdraw it. Replica.mu is not held.
	fill func() ([]byte, bool)
	// settled receives the outcome. It is called once and must not block. The replica's leadMu and machineMu may be held,
	// but not its mu.
	settled func(Outcome)
	// queued is when the leader queued the command. It is zero unless Waits counts it.
	queued time.Time
	// deferredUntil is when a deferred call stops waiting to share an entry. It is zero for other calls.
	deferredUntil time.Time
	// abandoned is set when the caller stops waiting. The command is then dropped unless it has been proposed.
	abandoned atomic.Bool
}

// settleAll gives every call the same error.
func settleAll(calls []*call, err error) {
	for _, c := range calls {
		c.settled(Outcome{Err: err})
	}
}

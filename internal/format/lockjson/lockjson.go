// Package lockjson defines the JSON form of locks, queue entries and lock events. The HTTP API and
// the --json output of the command line share it.
package lockjson

import (
	"strconv"
	"strings"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

// QueueEntry is a queue entry: a holder or a waiter.
type QueueEntry struct {
	ClientID     string `json:"client_id"`
	HolderName   string `json:"holder_name,omitempty"`
	FencingToken int64  `json:"fencing_token"`
	SessionID    string `json:"session_id"`
	Mode         string `json:"mode,omitempty"`
	Permits      int32  `json:"permits,omitempty"`
	Of           int32  `json:"of,omitempty"`
	Holds        int32  `json:"holds"`
	SinceEpochMS int64  `json:"since_epoch_ms"`
	WaitedMS     int64  `json:"waited_ms"`
	HeldMS       *int64 `json:"held_ms,omitempty"`
	RemainingMS  *int64 `json:"remaining_ms,omitempty"`
	MinimumMS    int64  `json:"minimum_remaining_ms,omitempty"`
	Metadata     string `json:"metadata,omitempty"`
	Value        string `json:"value,omitempty"`
	Key          string `json:"key"`
}

// Lock is a lock with its whole queue.
type Lock struct {
	LockKey      string       `json:"lock_key"`
	Holders      []QueueEntry `json:"holders"`
	Waiters      []QueueEntry `json:"waiters"`
	DelayedMS    int64        `json:"delayed_ms,omitempty"`
	Revision     int64        `json:"revision"`
	DelayedToken int64        `json:"delayed_token,omitempty"`
	MinimumHold  bool         `json:"minimum_hold,omitempty"`
}

// Summary is a lock in a list.
type Summary struct {
	LockKey      string       `json:"lock_key"`
	Holders      []QueueEntry `json:"holders"`
	HolderCount  int32        `json:"holder_count"`
	Waiters      int32        `json:"waiters"`
	DelayedToken int64        `json:"delayed_token,omitempty"`
	MinimumHold  bool         `json:"minimum_hold,omitempty"`
}

// Event is a change to the queue of a lock.
type Event struct {
	Event    string `json:"event"`
	LockKey  string `json:"lock_key"`
	Revision int64  `json:"revision"`
	QueueEntry
	Reason string `json:"reason,omitempty"`
	AgeMs  *int64 `json:"age_ms,omitempty"`
}

// Expiry is a holder whose lease has expired.
type Expiry struct {
	LockKey  string `json:"lock_key"`
	AgeMS    int64  `json:"age_ms"`
	Revision int64  `json:"revision"`
	QueueEntry
}

// SessionName formats a session ID in hexadecimal, because many JSON parsers round 64-bit numbers.
func SessionName(id int64) string { return strconv.FormatInt(id, 16) }

// QueueEntryOf converts a queue entry.
func QueueEntryOf(p *latchkeyv1.Place) QueueEntry {
	entry := QueueEntry{
		ClientID: p.GetClientId(), FencingToken: p.GetFencingToken(), SessionID: SessionName(p.GetSessionId()),
		Permits: p.GetPermits(), Of: p.GetOf(), Holds: p.GetHolds(), SinceEpochMS: p.GetSinceEpochMs(),
		WaitedMS: p.GetWaitedMs(), Metadata: p.GetMetadata(), Key: strings.ToValidUTF8(string(p.GetKey()), "\uFFFD"),
		HolderName: p.GetHolderName(), Value: p.GetValue(),
	}
	if p != nil {
		entry.HeldMS = p.HeldMs
	}
	if p.GetMode() != latchkeyv1.Mode_MODE_UNSPECIFIED {
		entry.Mode = strings.ToLower(p.GetMode().String())
	}
	return entry
}

// QueueEntriesOf converts queue entries. The result is never nil, so it encodes as an array.
func QueueEntriesOf(entries []*latchkeyv1.Place) []QueueEntry {
	all := make([]QueueEntry, len(entries))
	for i, p := range entries {
		all[i] = QueueEntryOf(p)
	}
	return all
}

// LockOf converts a lock.
func LockOf(l *latchkeyv1.Lock) Lock {
	lock := Lock{
		LockKey: l.GetLockKey(), Holders: QueueEntriesOf(l.GetHolders()), Waiters: QueueEntriesOf(l.GetWaiters()),
		DelayedMS: l.GetDelayedMs(), DelayedToken: l.GetDelayedToken(), MinimumHold: l.GetMinimumHold(), Revision: l.GetRevision(),
	}
	for i, h := range l.GetHolders() {
		lock.Holders[i].RemainingMS, lock.Holders[i].MinimumMS = &h.RemainingMs, h.MinimumRemainingMs
	}
	return lock
}

// SummaryOf converts a lock in a list.
func SummaryOf(l *latchkeyv1.LockSummary) Summary {
	return Summary{
		LockKey: l.GetLockKey(), Holders: QueueEntriesOf(l.GetHolders()), Waiters: l.GetWaiters(), DelayedToken: l.GetDelayedToken(),
		HolderCount: l.GetHolderCount(), MinimumHold: l.GetMinimumHold(),
	}
}

// ExpiryOf converts an expiry.
func ExpiryOf(e *latchkeyv1.Expiry) Expiry {
	return Expiry{LockKey: e.GetLockKey(), AgeMS: e.GetAgeMs(), Revision: e.GetRevision(), QueueEntry: QueueEntryOf(e.GetHolder())}
}

// EventOf converts an event of the named lock.
func EventOf(name string, revision int64, e *latchkeyv1.LockEvent) Event {
	return Event{
		Event: strings.ToLower(e.GetKind().String()), LockKey: name, Revision: revision, QueueEntry: QueueEntryOf(e.GetPlace()), Reason: e.GetReason(),
		AgeMs: e.AgeMs,
	}
}

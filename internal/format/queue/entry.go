package queue

import (
	"bytes"
	"encoding/json"
	"strconv"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

// Mark begins the values that this package writes. No candidate's value begins so by chance;
// what does not, is of somebody who knows nothing of modes.
const Mark = "latchkey.lock/1 "

// Mode says who may hold a lock beside a holder.
type Mode string

// The modes of a place.
const (
	// Exclusive holders are alone.
	Exclusive Mode = "exclusive"
	// Shared holders have the lock with other shared ones, while nobody else waits before
	// them.
	Shared Mode = "shared"
)

// Entry is what a place says of itself in its key's value, so that every node knows it. Its
// mode and permits never change while the key is there.
type Entry struct {
	// Client is who asked, as it calls itself; empty for who does not say, and for users of
	// etcd's calls.
	Client string `json:"client,omitempty"`
	// Mode is Exclusive or Shared. Permits of Of, if not 0, are those of a semaphore.
	Mode    Mode `json:"mode,omitempty"`
	Permits int  `json:"permits,omitempty"`
	Of      int  `json:"of,omitempty"`
	// Calls are the acquires that the place is for, all of the one client.
	Calls []Call `json:"calls,omitempty"`
	// Released has digests of the request IDs of the most recently released holds.
	Released []string `json:"released,omitempty"`
	// Own says that the key's lease was granted for this place alone, and TTL for how many
	// seconds it was asked.
	Own bool  `json:"own,omitempty"`
	TTL int64 `json:"ttl,omitempty"`
	// Guard is what keeps others out for Delay seconds after the place's lease has ended; nil
	// for nothing.
	Guard *Guard `json:"guard,omitempty"`
	Delay int64  `json:"delay,omitempty"`
	// Minimum is nil unless the entry was created with a minimum hold.
	Minimum *Minimum `json:"minimum,omitempty"`
	// Guards marks the lock-delay key or hold key of an entry.
	Guards bool `json:"guards,omitempty"`
	// Reason is why the place was taken away by force.
	Reason string `json:"reason,omitempty"`
	// Asked is when the place was made, by the clock of the node that was asked.
	Asked Epoch `json:"asked"`
	// Metadata is the client's.
	Metadata string `json:"metadata,omitempty"`
}

// Guard is a second key of a place, made with it and just behind it in the queue, that hangs on
// a lease which lives longer. Whoever releases the place deletes both. Where the place goes
// with its lease the guard is left, and the first of the queue until its own lease ends.
type Guard struct {
	Key   string `json:"key"`
	Lease int64  `json:"lease"`
}

// Minimum describes an entry's hold key, which keeps the lock unavailable for a minimum time after its grant.
type Minimum struct {
	Key string `json:"key"`
	// Lease and Millis are 0 until the minimum starts. The key is on the entry's lease until then.
	Lease  int64 `json:"lease"`
	Millis int64 `json:"ms"`
}

// UnmarshalJSON ignores malformed input, as versions without the field do. All replicas must read the same mode from a value.
func (m *Minimum) UnmarshalJSON(text []byte) error {
	type plain Minimum
	_ = json.Unmarshal(text, (*plain)(m))
	return nil
}

// Call is an acquire that a place is for.
type Call struct {
	// ID is the request's, by which the client makes it again.
	ID string `json:"id"`
	// Attempt lists the request's attempts that have not been cancelled, oldest first and separated by
	// spaces.
	Attempt string `json:"attempt"`
}

// Value returns the value of the entry's key.
func (e *Entry) Value() []byte {
	text, _ := json.Marshal(e) // cannot fail: an entry has only strings, integers and booleans
	return append([]byte(Mark), text...)
}

// EntryOf returns what a key's value says of its place. One that this package has not
// written is an exclusive place of nobody it knows.
func EntryOf(kv *mvccpb.KeyValue) Entry {
	text, ok := bytes.CutPrefix(kv.Value, []byte(Mark))
	if !ok {
		return Entry{Mode: Exclusive}
	}
	var e Entry
	if json.Unmarshal(text, &e) != nil {
		return Entry{Mode: Exclusive}
	}
	return e
}

// IsEntry reports whether a key belongs to the lock API's queue under prefix, which ends in a slash. An
// entry lies directly under the prefix and has a lease. It is either named by that lease, as in etcd's
// recipes, or has a value that this package wrote. Other keys, such as those of nested locks, are ignored.
func IsEntry(prefix string, kv *mvccpb.KeyValue) bool {
	name, ok := bytes.CutPrefix(kv.Key, []byte(prefix))
	if !ok || kv.Lease == 0 || bytes.IndexByte(name, '/') >= 0 {
		return false
	}
	return bytes.HasPrefix(kv.Value, []byte(Mark)) || string(name) == strconv.FormatInt(kv.Lease, 16)
}

// kind is what decides who may hold a lock together: those of one kind, but exclusive ones.
type kind struct {
	mode Mode
	// of is the number of permits of a semaphore, 0 for others.
	of int
}

// Epoch is a time of day as clients are told of it, in milliseconds since 1970. Nothing is
// decided by one.
type Epoch int64

func (e *Entry) kind() kind { return kind{e.Mode, e.Of} }

// Sharable reports whether the place may hold beside others.
func (e *Entry) Sharable() bool { return e.kind().together() }

// Alike reports whether two places are of one kind, and of as many permits.
func (e *Entry) Alike(o *Entry) bool { return e.kind() == o.kind() && e.Permits == o.Permits }

// together reports whether holders of the kind can be more than one.
func (k kind) together() bool { return k.mode == Shared || k.of > 0 }

// Together reports whether two places may hold beside each other, if there are permits.
func Together(a, b *mvccpb.KeyValue) bool {
	x, y := EntryOf(a), EntryOf(b)
	return x.kind() == y.kind() && x.Sharable()
}

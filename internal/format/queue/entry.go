package queue

import (
	"bytes"
	"encoding/json"
	"strconv"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

// ValuePrefix is the prefix of the values that this package writes. No election candidate's value starts
// with it by chance. A value without it comes from a client that does not know about modes.
const ValuePrefix = "latchkey.lock/1 "

// Mode says whether a holder can share the lock with others.
type Mode string

// The modes of a queue entry.
const (
	// Exclusive allows only one holder.
	Exclusive Mode = "exclusive"
	// Shared entries hold the lock together, as long as no entry of another kind is ahead of them.
	Shared Mode = "shared"
)

// Entry is a queue entry's description, stored in its key's value so that every node can read it.
// Its mode and permits never change while the key exists.
//
// Invariant: a new field must tolerate any JSON value. Replicas decode entries when they apply a command, and
// anyone can write one, so a value that only newer versions reject would make replicas diverge.
type Entry struct {
	// Client is the name that the client gave. It is empty if the client gave none, or uses etcd's
	// API.
	Client string `json:"client,omitempty"`
	// HolderName describes the client to operators, and has no effect on locking.
	HolderName Label `json:"name,omitempty"`
	// Mode is Exclusive or Shared. For a semaphore, Permits is the number of requested permits and Of
	// the capacity. Both are 0 otherwise.
	Mode    Mode `json:"mode,omitempty"`
	Permits int  `json:"permits,omitempty"`
	Of      int  `json:"of,omitempty"`
	// Calls are the acquire calls that share the entry. All come from the same client.
	Calls []Call `json:"calls,omitempty"`
	// Released has digests of the request IDs of the most recently released holds.
	Released []string `json:"released,omitempty"`
	// Own says that the key's lease was granted for this entry alone. TTL is the requested TTL in
	// seconds.
	Own bool  `json:"own,omitempty"`
	TTL int64 `json:"ttl,omitempty"`
	// DelayKey is the lock-delay key, or nil. It blocks the lock for Delay seconds after the entry's
	// lease has ended.
	DelayKey *DelayKey `json:"guard,omitempty"`
	Delay    int64     `json:"delay,omitempty"`
	// Minimum is nil unless the entry was created with a minimum hold.
	Minimum *Minimum `json:"minimum,omitempty"`
	// Auxiliary marks the lock-delay key or hold key of an entry.
	Auxiliary bool `json:"guards,omitempty"`
	// Owner describes the entry that an auxiliary key belongs to. It is nil for a reserved hold key, and in old data.
	Owner *Owner `json:"owner,omitempty"`
	// Standby says that the client expects a long wait, as a candidate for leadership does. It has no effect on locking.
	Standby Flag `json:"standby,omitempty"`
	// Reason is why the entry was released by force.
	Reason string `json:"reason,omitempty"`
	// Asked is when the entry was created, by the clock of the gateway node.
	Asked Epoch `json:"asked"`
	// Metadata is supplied by the client.
	Metadata string `json:"metadata,omitempty"`
}

// DelayKey describes an entry's lock-delay key. That key is created with the entry, directly after it
// in the queue, and is attached to a lease that lasts longer. A release deletes both keys. If the
// entry is deleted because its lease ends, the lock-delay key remains, and heads the queue until
// its own lease ends.
type DelayKey struct {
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

// Owner has the fields by which operators recognize an entry after it is gone. An auxiliary key does not use the same
// fields of Entry, because it would then count as a client in deadlock detection.
type Owner struct {
	Client     string `json:"client,omitempty"`
	HolderName Label  `json:"name,omitempty"`
	Asked      Epoch  `json:"asked,omitempty"`
	Metadata   string `json:"metadata,omitempty"`
}

// UnmarshalJSON ignores malformed input, for the same reason as that of Minimum.
func (o *Owner) UnmarshalJSON(text []byte) error {
	type plain Owner
	_ = json.Unmarshal(text, (*plain)(o))
	return nil
}

// AsOwner returns the description of e for its auxiliary keys.
func (e *Entry) AsOwner() *Owner {
	return &Owner{Client: e.Client, HolderName: e.HolderName, Asked: e.Asked, Metadata: e.Metadata}
}

// Label is a text that is only displayed.
type Label string

// UnmarshalJSON ignores malformed input, for the same reason as that of Minimum.
func (l *Label) UnmarshalJSON(text []byte) error {
	_ = json.Unmarshal(text, (*string)(l))
	return nil
}

// Flag is a boolean that is only reported.
type Flag bool

// UnmarshalJSON reads anything but true as false, for the same reason as that of Minimum.
func (f *Flag) UnmarshalJSON(text []byte) error {
	*f = string(text) == "true"
	return nil
}

// Call is an acquire call that uses a queue entry.
type Call struct {
	// ID is the request ID, which the client reuses when it retries.
	ID string `json:"id"`
	// Attempt lists the request's attempts that have not been cancelled, oldest first and separated by
	// spaces.
	Attempt string `json:"attempt"`
}

// Value returns the value of the entry's key.
func (e *Entry) Value() []byte {
	text, _ := json.Marshal(e) // cannot fail: an entry has only strings, integers and booleans
	return append([]byte(ValuePrefix), text...)
}

// EntryOf parses a key's value. A value that this package did not write yields an exclusive entry
// without a client.
func EntryOf(kv *mvccpb.KeyValue) Entry {
	text, ok := bytes.CutPrefix(kv.Value, []byte(ValuePrefix))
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
	return bytes.HasPrefix(kv.Value, []byte(ValuePrefix)) || string(name) == strconv.FormatInt(kv.Lease, 16)
}

// IsStandby reports whether a queue entry's wait is no fault, however long it lasts. That holds for an entry with
// Entry.Standby, and for an election's candidate: an entry with a value that this package did not write. The entries of
// concurrency.Mutex and of etcd's Lock call have an empty value.
func IsStandby(kv *mvccpb.KeyValue) bool {
	if !bytes.HasPrefix(kv.Value, []byte(ValuePrefix)) {
		return len(kv.Value) > 0
	}
	// The search saves decoding most values.
	return bytes.Contains(kv.Value, []byte(`"standby"`)) && bool(EntryOf(kv).Standby)
}

// kind decides which entries may hold a lock together: those of the same kind, unless it is
// exclusive.
type kind struct {
	mode Mode
	// of is the number of permits of a semaphore, 0 for others.
	of int
}

// Epoch is a wall-clock time in milliseconds since 1970. It is only reported to clients, and no
// decision depends on it.
type Epoch int64

func (e *Entry) kind() kind { return kind{e.Mode, e.Of} }

// Sharable reports whether the entry may hold the lock together with others.
func (e *Entry) Sharable() bool { return e.kind().together() }

// Alike reports whether two entries have the same kind and the same number of permits.
func (e *Entry) Alike(o *Entry) bool { return e.kind() == o.kind() && e.Permits == o.Permits }

// together reports whether several entries of this kind can hold the lock at once.
func (k kind) together() bool { return k.mode == Shared || k.of > 0 }

// Together reports whether two entries may hold the lock at once, given enough permits.
func Together(a, b *mvccpb.KeyValue) bool {
	x, y := EntryOf(a), EntryOf(b)
	return x.kind() == y.kind() && x.Sharable()
}

// Package logins holds the simple auth tokens that the system shard stores, and expires the unused ones.
// See docs/design/auth.md#simple-tokens.
//
// This package is not a public API.
package logins

import (
	"cmp"
	"crypto/sha256"
	"crypto/subtle"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// A user with more than maxPerUser tokens keeps the keptPerUser most recent ones. All replicas must agree on both.
const (
	keptPerUser = 1 << 17
	maxPerUser  = keptPerUser + keptPerUser/8
)

// Record is a stored token.
type Record struct {
	// Number is the number of the token's login.
	Number uint64 `json:"number"`
	User   string `json:"user"`
	// Digest is the digest of the token's secret.
	Digest []byte `json:"digest"`
	// Recency is the cluster's count of logins when the token was created or last reported.
	Recency uint64 `json:"recency"`
}

// Digest identifies a token's secret without revealing it.
func Digest(secret string) []byte {
	sum := sha256.Sum256([]byte(secret))
	return sum[:]
}

// entry is a record with this node's view of its use, which is not replicated.
type entry struct {
	Record

	// active is the time of the last activity.
	active time.Time
	// unreported is set from a use at this node until its report.
	unreported bool
	// reported is the time of this node's last report, or zero.
	reported time.Time
}

// Table is a node's copy of the stored tokens. The state machine calls Load first, and then Add, Touch and the Delete
// methods, whose results depend only on the records. It is safe for concurrent use.
type Table struct {
	mu sync.Mutex
	// The fields below are protected by mu.

	// ttl is 0 until Open.
	ttl     time.Duration
	entries map[uint64]*entry
	// perUser counts the entries of each user that has any.
	perUser map[string]int
}

// Load replaces all records. Each gets a full TTL, because the node may have missed reports.
func (t *Table) Load(records []Record) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.entries, t.perUser = make(map[uint64]*entry, len(records)), make(map[string]int)
	for _, r := range records {
		t.addLocked(r)
	}
}

// Add adds the record of a login. It returns the tokens that it has evicted because the user has too many.
func (t *Table) Add(r Record) (evicted []uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.addLocked(r)
	if t.perUser[r.User] <= maxPerUser {
		return nil
	}
	own := t.selectLocked(func(e *entry) bool { return e.User == r.User })
	slices.SortStableFunc(own, func(a, b uint64) int { return cmp.Compare(t.entries[a].Recency, t.entries[b].Recency) })
	return t.deleteLocked(own[:len(own)-keptPerUser])
}

func (t *Table) addLocked(r Record) {
	t.entries[r.Number] = &entry{Record: r, active: time.Now()}
	t.perUser[r.User]++
}

// Touch applies a report of use, and returns the records that it has changed.
func (t *Table) Touch(numbers []uint64, recency uint64) (changed []Record) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, number := range numbers {
		e := t.entries[number]
		if e == nil {
			continue
		}
		e.active = time.Now()
		if e.Recency != recency {
			e.Recency = recency
			changed = append(changed, e.Record)
		}
	}
	return changed
}

// Delete deletes tokens, and returns those that existed.
func (t *Table) Delete(numbers []uint64) []uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.deleteLocked(numbers)
}

// DeleteUser deletes and returns the tokens of a user.
func (t *Table) DeleteUser(user string) []uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.deleteLocked(t.selectLocked(func(e *entry) bool { return e.User == user }))
}

// DeleteAll deletes and returns all tokens.
func (t *Table) DeleteAll() []uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.deleteLocked(slices.Sorted(maps.Keys(t.entries)))
}

func (t *Table) deleteLocked(numbers []uint64) (deleted []uint64) {
	for _, number := range numbers {
		e := t.entries[number]
		if e == nil {
			continue
		}
		delete(t.entries, number)
		t.perUser[e.User]--
		if t.perUser[e.User] == 0 {
			delete(t.perUser, e.User)
		}
		deleted = append(deleted, number)
	}
	return deleted
}

// selectLocked returns the numbers of the matching entries in ascending order.
func (t *Table) selectLocked(matches func(*entry) bool) (numbers []uint64) {
	for number, e := range t.entries {
		if matches(e) {
			numbers = append(numbers, number)
		}
	}
	slices.Sort(numbers)
	return numbers
}

// Open lets Use accept tokens, and gives each a full TTL. The node must have passed a read barrier since its start,
// because a crash can take revocations out of its state.
func (t *Table) Open(ttl time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.ttl = ttl
	for _, e := range t.entries {
		e.active = time.Now()
	}
}

// Use returns the user of a valid token, and restarts the token's TTL. Call Expire before rejecting a token.
func (t *Table) Use(token string) (user string, ok bool) {
	number, digest := parse(token)
	now := time.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.findLocked(number, digest)
	if e == nil || now.Sub(e.active) > t.ttl {
		return "", false
	}
	e.active = now
	e.unreported = true
	return e.User, true
}

// isIdle reports whether a token is stored, but this node has seen no activity within the TTL.
func (t *Table) isIdle(number uint64, digest []byte) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.findLocked(number, digest)
	return e != nil && time.Since(e.active) > t.ttl
}

// findLocked returns the entry of a token, or nil. It finds none before Open.
func (t *Table) findLocked(number uint64, digest []byte) *entry {
	e := t.entries[number]
	if e == nil || t.ttl == 0 || subtle.ConstantTimeCompare(digest, e.Digest) != 1 {
		return nil
	}
	return e
}

// parse returns a token's number and the digest of its secret. For a malformed token it returns 0, which no login has.
func parse(token string) (number uint64, digest []byte) {
	secret, suffix, _ := strings.Cut(token, ".")
	number, err := strconv.ParseUint(suffix, 10, 64)
	if err != nil || suffix[0] == '0' {
		return 0, nil
	}
	return number, Digest(secret)
}

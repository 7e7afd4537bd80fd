// Package expiries records the holders whose leases have expired, for the log and for operators' queries.
//
// A replica only notes the keys that an expiry deletes. A background task then reads the history to find the holders
// among them. The records are kept in memory, and nothing in the lock protocol depends on them. See
// docs/design/locks.md#expiry-records.
//
// This package is not a public API.
package expiries

import (
	"sync"
	"time"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/lock"
)

// Bounds of the keys that wait to be examined, and of the records that a node keeps.
const (
	maxPending, maxPendingBytes = 10_000, 1 << 20
	maxRecords, maxRecordBytes  = 10_000, 2 << 20
)

// Log has a node's recent expiries. It is safe for concurrent use.
type Log struct {
	// wake is readable if keys may be pending.
	wake chan struct{}

	// mu protects the remaining fields.
	mu           sync.Mutex
	pending      []expiredKey
	pendingBytes int
	// skipped counts the keys that this node should have examined for its log, but could not.
	skipped int
	// records are oldest first.
	records     []record
	recordBytes int
	// completeSince is when the log started, or else the time of the latest expiry that it has lost.
	completeSince time.Time
}

// expiredKey is a key that revision rev has deleted.
type expiredKey struct {
	key string
	rev int64
	// at is when the replica applied the expiry, and leading says that it led its shard then.
	at      time.Time
	leading bool
}

// record is an expiry without its age.
type record struct {
	expiry *latchkeyv1.Expiry
	at     time.Time
	size   int
}

// New returns an empty log.
func New() *Log { return &Log{wake: make(chan struct{}, 1), completeSince: time.Now()} }

// KeyExpired is the method of shard.KeyObserver.
func (l *Log) KeyExpired(lease int64, key []byte, rev int64, leading bool) {
	if !lock.MayBeEntry(key, lease) {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.pending) >= maxPending || l.pendingBytes+len(key) > maxPendingBytes {
		if leading {
			l.skipped++
		}
		l.completeSince = time.Now()
		return
	}
	l.pending = append(l.pending, expiredKey{key: string(key), rev: rev, at: time.Now(), leading: leading})
	l.pendingBytes += len(key)
	l.signal()
}

func (l *Log) signal() {
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

// take removes the oldest pending key, if there is one, and resets the count of skipped keys.
func (l *Log) take() (k expiredKey, skipped int, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	skipped, l.skipped = l.skipped, 0
	if len(l.pending) == 0 {
		return expiredKey{}, skipped, false
	}
	k, l.pending = l.pending[0], l.pending[1:]
	l.pendingBytes -= len(k.key)
	if len(l.pending) > 0 {
		l.signal()
	}
	return k, skipped, true
}

// add keeps a record, and drops the oldest ones beyond the bounds.
func (l *Log) add(r record) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.records, l.recordBytes = append(l.records, r), l.recordBytes+r.size
	for len(l.records) > maxRecords || l.recordBytes > maxRecordBytes {
		l.lostLocked(l.records[0].at)
		l.recordBytes -= l.records[0].size
		l.records[0] = record{}
		l.records = l.records[1:]
	}
}

// lost notes that an expiry of the given time is not recorded.
func (l *Log) lost(at time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lostLocked(at)
}

func (l *Log) lostLocked(at time.Time) {
	if at.After(l.completeSince) {
		l.completeSince = at
	}
}

// recent returns the records with their present ages.
func (l *Log) recent() *latchkeyv1.ListExpiriesResponse {
	l.mu.Lock()
	defer l.mu.Unlock()
	all := make([]*latchkeyv1.Expiry, len(l.records))
	for i, r := range l.records {
		e := r.expiry
		all[i] = &latchkeyv1.Expiry{LockKey: e.LockKey, Holder: e.Holder, Revision: e.Revision, AgeMs: time.Since(r.at).Milliseconds()}
	}
	return &latchkeyv1.ListExpiriesResponse{Expiries: all, CompleteMs: time.Since(l.completeSince).Milliseconds()}
}

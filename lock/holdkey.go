package lock

import (
	"context"
	"crypto/rand"
	"errors"
	"strings"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
	"github.com/latchkey-db/latchkey/internal/format/queue"
	"github.com/latchkey-db/latchkey/router"
)

// A hold key keeps an entry's position for its minimum hold. It is reserved while it is on the entry's lease, and
// started once it is on a countdown. See docs/design/locks.md#minimum-hold.

// A hold key is the entry's key, holdInfix and holdIDLength random characters. It sorts after the lock-delay key.
// Stored keys have holdInfix, so it cannot change.
const (
	holdInfix    = "-hold-"
	holdIDLength = 16
)

// entryOfHoldKey returns the entry's key, or false if key is no hold key.
func entryOfHoldKey(key string) (string, bool) {
	id := len(key) - holdIDLength
	if id < 0 || strings.Contains(key[id:], "/") {
		return "", false
	}
	return strings.CutSuffix(key[:id], holdInfix)
}

func isHoldKey(key string) bool {
	_, ok := entryOfHoldKey(key)
	return ok
}

func isReserved(p EntryRef) bool { return isHoldKey(p.Key) && !keys.IsCountdown(p.Lease) }

// validMinimum reports whether the service could have written m into the entry with a key.
func validMinimum(key string, m *queue.Minimum) bool {
	entry, ok := entryOfHoldKey(m.Key)
	return ok && entry == key && (m.Lease == 0 || keys.IsCountdown(m.Lease)) && m.Millis <= MaxMinimum.Milliseconds()
}

// HoldKey returns the key that keeps the entry's minimum hold, or false if none has started. Its lease tells the remainder.
func (e *Standing) HoldKey() (EntryRef, bool) {
	if e.Minimum == nil || e.reserves() {
		return EntryRef{}, false
	}
	return EntryRef{Key: e.Minimum.Key, Lease: e.Minimum.Lease, Token: e.Token}, true
}

func (e *Standing) reserves() bool { return e.Minimum != nil && e.Minimum.Lease == 0 }

// reserve adds a hold key to a new entry, and to the command that creates it.
func (e *Standing) reserve(c *lockcmd.Command) {
	e.Minimum = &queue.Minimum{Key: e.Key + holdInfix + rand.Text()[:holdIDLength]}
	c.Ops[0].Value = e.Value()
	c.Ops = append(c.Ops, e.reservation())
}

// reservation puts the hold key on the entry's lease.
func (e *Standing) reservation() *lockcmd.Op {
	return &lockcmd.Op{Key: []byte(e.Minimum.Key), Value: e.holdValue(nil), Lease: e.Lease}
}

// holdValue returns the value of the hold key. Only a started key needs an owner, because a reserved one ends with its entry.
func (e *Standing) holdValue(owner *queue.Owner) []byte {
	value := Entry{Mode: e.Mode, Permits: e.Permits, Of: e.Of, Auxiliary: true, Owner: owner}
	return value.Value()
}

// lift deletes hold keys of a closed session.
func (s *Service) lift(ctx context.Context, session int64, l Lift) error {
	entry := sessionKey(l.Name, session)
	resp, err := s.store.Read(ctx, router.Query{Range: under(entry + holdInfix)})
	if errors.Is(err, auth.ErrPermissionDenied) {
		return nil // the acquire needed the same permission
	}
	for _, kv := range resp.GetKvs() {
		found := standingOf(kv)
		if of, _ := entryOfHoldKey(found.Key); of != entry || !found.Auxiliary || found.Token <= l.After {
			continue
		}
		err = errors.Join(err, s.update(ctx, found, s.loader(ctx, found.Key), func(hold *Standing) (*lockcmd.Command, error) {
			if hold == nil || hold.Token != found.Token {
				return nil, nil
			}
			return hold.deleteCommand(), nil
		}))
	}
	return err
}

// dropOrphan deletes a reserved hold key if its entry was deleted through etcd's API. Such a key can never start, and
// its session could keep it forever.
func (s *Service) dropOrphan(ctx context.Context, key string) error {
	return s.update(ctx, nil, s.loader(ctx, key), func(hold *Standing) (*lockcmd.Command, error) {
		if hold == nil || !hold.Auxiliary || !isReserved(hold.EntryRef) {
			return nil, nil
		}
		entry, _ := entryOfHoldKey(key)
		if e, _, err := s.load(ctx, entry); err != nil || e != nil && e.Token == hold.Token {
			return nil, err
		}
		return hold.deleteCommand(), nil
	})
}

// dropOrphanOf deletes the orphan that has caused a refusal, if any. After a failure, the next refusal tries again.
func (s *Service) dropOrphanOf(ctx context.Context, refusal error) {
	if late, ok := errors.AsType[*NotGrantedError](refusal); ok && late.Queue.Minimum != nil && isReserved(*late.Queue.Minimum) {
		key := late.Queue.Minimum.Key
		_ = s.depart(ctx, key, func(ctx context.Context) error { return s.dropOrphan(ctx, key) })
	}
}

// checkHead deletes the first key of the queue in the background if it is an orphan.
func (tr *tracker) checkHead(ctx context.Context) {
	tr.mu.Lock()
	first := tr.queue.First()
	tr.mu.Unlock()
	if first == nil || first.Name == tr.checked || !isHoldKey(first.Name) {
		return
	}
	s, key := tr.s, first.Name
	if limit := s.admit(ctx, s.retrying, strings.TrimSuffix(tr.prefix, "/")); limit != nil {
		tr.checked = key
		s.background(limit, func() { s.persist(0, key, func(ctx context.Context) error { return s.dropOrphan(ctx, key) }) })
	}
}

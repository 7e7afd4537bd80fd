package lock

import (
	"cmp"
	"context"
	"errors"

	"github.com/latchkey-db/latchkey/keyspace"
	"github.com/latchkey-db/latchkey/router"
)

// stand serves a request with Candidate. It uses the key and the plain value of etcd's elections, which leave no room for a list
// of attempts. It therefore never removes the entry: the candidate leaves by closing its session.
func (s *Service) stand(ctx context.Context, name string, r *Request) (*Grant, error) {
	c := &contender{s: s, prefix: prefixOf([]byte(name)), Key: sessionKey(name, r.Session), Lease: r.Session}
	if err := c.enterOnce(ctx, r.Candidate); err != nil {
		return nil, err
	}
	if !c.first {
		if err := c.awaitElection(ctx, name, r); err != nil {
			return nil, err
		}
	}
	g := newGrant(r, name, c.EntryRef, c.header.GetRevision())
	if !r.SkipRenewal {
		var err error
		g.Life, _, _, err = s.renewEntry(ctx, standingOf(c.kv))
		if err != nil {
			return nil, err
		}
	}
	if s.inherited(c.EntryRef) {
		return nil, keyspace.ErrInherited
	}
	return g, nil
}

// enterOnce creates the entry unless it exists. It reads first, so that a retry needs no write and no room in a quota.
func (c *contender) enterOnce(ctx context.Context, value []byte) (err error) {
	c.kv, c.header, err = c.s.read(ctx, c.Key)
	if err == nil && c.kv == nil {
		_, err = c.write(ctx, value, c.Lease)
	}
	c.Token = c.kv.GetCreateRevision()
	switch {
	case err != nil:
		return err
	case c.s.inherited(c.EntryRef):
		return keyspace.ErrInherited
	case written(c.kv) || c.kv.Lease != c.Lease:
		return ErrOtherMode
	default:
		return nil
	}
}

// awaitElection returns nil when the entry heads its queue, or a NotGrantedError after the request's wait.
func (c *contender) awaitElection(ctx context.Context, name string, r *Request) error {
	if r.Wait == 0 {
		return c.refuseUnlessFirst(ctx, name)
	}
	limit := c.s.admit(ctx, c.s.waiting, name)
	if limit == nil {
		err := c.refuseUnlessFirst(ctx, name)
		if errors.As(err, new(*NotGrantedError)) {
			return ErrTooManyWaiters
		}
		return err
	}
	defer limit.Release()
	if r.Waiting != nil {
		r.Waiting(c.Key)
	}
	waiting, cancel := context.WithTimeout(ctx, r.Wait)
	defer cancel()
	err := c.await(waiting)
	if err != nil && ctx.Err() == nil && waiting.Err() != nil {
		return c.refuseUnlessFirst(ctx, name)
	}
	return err
}

// refuseUnlessFirst returns nil if the entry heads its queue, ErrLost if it is gone, and otherwise a NotGrantedError.
func (c *contender) refuseUnlessFirst(ctx context.Context, name string) error {
	resp, err := c.s.store.Read(ctx, router.Query{Range: c.head()})
	if err != nil {
		return err
	}
	if head := firstKey(resp); head.GetCreateRevision() == c.Token && string(head.Key) == c.Key {
		c.header = resp.Header
		return nil
	}
	refusal := ErrLost
	err = c.s.query(ctx, query{name: name, upTo: c.Token, visit: func(x *index) {
		if firstWithToken(x.entries, c.Token) != nil {
			refusal = x.refusal(name, x.ahead(c.EntryRef))
		}
	}})
	return cmp.Or(err, refusal)
}

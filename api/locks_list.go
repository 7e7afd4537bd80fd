package api

import (
	"cmp"
	"context"
	"encoding/base64"
	"time"

	"golang.org/x/sync/errgroup"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/lock"
)

const (
	// defaultListed is the default page size of List.
	defaultListed = 100
	// listedValueBytes is how much of a leader's value a list has.
	listedValueBytes = 256
	// detailedAtATime bounds the locks of one page whose history is read concurrently.
	detailedAtATime = 4
)

// List returns a page of locks.
func (s *locksService) List(ctx context.Context, r *latchkeyv1.ListRequest) (*latchkeyv1.ListResponse, error) {
	return s.runLockCall(ctx, func(ctx context.Context) (*latchkeyv1.ListResponse, error) {
		req, err := listRequestOf(r)
		if err != nil {
			return nil, err
		}
		page, err := s.locks.List(ctx, req)
		if err != nil {
			return nil, err
		}
		resp := &latchkeyv1.ListResponse{Cursor: encodeCursor(page.Cursor), Revision: page.Revision, ByWait: r.GetByWait()}
		for i := range page.Locks {
			resp.Locks = append(resp.Locks, s.summaryMessage(ctx, &page.Locks[i], page.Revision))
		}
		if r.GetValues() {
			s.addValues(ctx, page, resp)
		}
		if r.GetDetails() {
			s.addTimes(ctx, page, resp)
		}
		return resp, nil
	})
}

// listRequestOf converts a list request to the form of package lock.
func listRequestOf(r *latchkeyv1.ListRequest) (*lock.ListRequest, error) {
	cursor, err := decodeCursor(r.GetCursor())
	if err != nil {
		return nil, err
	}
	req := &lock.ListRequest{Prefix: r.GetPrefix(), Limit: cmp.Or(int(r.GetLimit()), defaultListed), Cursor: cursor, Holder: r.GetHolder()}
	switch {
	case r.GetByWait() && r.GetByWaiters():
		return nil, &lock.FieldError{Field: "by_wait", Reason: "cannot be combined with by_waiters"}
	case r.GetByWait():
		req.Order = lock.ByWait
	case r.GetByWaiters():
		req.Order = lock.ByWaiters
	}
	return req, nil
}

var errCursor = &lock.FieldError{Field: "cursor", Reason: "must come from a previous page"}

// encodeCursor uses base64, because a cursor may contain a lock name that is not valid UTF-8.
func encodeCursor(cursor string) string { return base64.RawURLEncoding.EncodeToString([]byte(cursor)) }

func decodeCursor(text string) (string, error) {
	cursor, err := base64.RawURLEncoding.DecodeString(text)
	if err != nil {
		return "", errCursor
	}
	return string(cursor), nil
}

// summaryMessage converts a lock of a page with revision rev. It reads nothing from the store.
func (s *locksService) summaryMessage(ctx context.Context, l *lock.Listed, rev int64) *latchkeyv1.LockSummary {
	m := &latchkeyv1.LockSummary{
		LockKey: utf8Text(l.Name), Holders: s.entryMessages(l.Holders.Listed), HolderCount: int32(l.Holders.Count),
		Waiters: int32(l.Waiters), Standbys: int32(l.Standbys), FormerHolder: s.formerMessage(l.Former),
	}
	if p := cmp.Or(l.Delayed, l.Minimum); p != nil {
		m.DelayedToken, m.MinimumHold = p.Token, l.Minimum != nil
	}
	if l.Longest != nil {
		times := s.locks.Times(ctx, l.Name, rev, l.Longest, s.timeline)
		m.LongestWaitMs = new(millisBetween(cmp.Or(times.Requested, times.RequestedBy), time.Now()))
		m.LongestWaitIsLowerBound = times.Requested.IsZero()
	}
	return m
}

// addValues adds the leaders' values to resp, which describes page. A leader is its lock's only holder.
func (s *locksService) addValues(ctx context.Context, page *lock.Page, resp *latchkeyv1.ListResponse) {
	ctx, cancel := context.WithTimeout(ctx, detailsTimeout)
	defer cancel()
	for i, l := range page.Locks {
		if l.Holders.Count == 1 && bool(l.Holders.Listed[0].Standby) && ctx.Err() == nil { // only a candidate has a value
			resp.Locks[i].Holders[0].Value = utf8Text(s.locks.Value(ctx, &l.Holders.Listed[0], page.Revision, listedValueBytes))
		}
	}
}

// addTimes dates the holders in resp, which describes page. It starts at the top, where a sorted list has the locks that
// matter most. When its time is up, the remaining holders get only the times that need no read.
func (s *locksService) addTimes(ctx context.Context, page *lock.Page, resp *latchkeyv1.ListResponse) {
	ctx, cancel := context.WithTimeout(ctx, detailsTimeout)
	defer cancel()
	var g errgroup.Group
	g.SetLimit(detailedAtATime)
	for i, l := range page.Locks {
		g.Go(func() error {
			for j, m := range resp.Locks[i].Holders {
				setTimes(m, s.locks.Times(ctx, l.Name, page.Revision, &l.Holders.Listed[j], s.timeline), time.Now())
			}
			return nil
		})
	}
	_ = g.Wait() // no function fails
}

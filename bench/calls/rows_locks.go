package main

import (
	"bufio"
	"context"
	"fmt"
	"slices"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

const lockTTLMillis = leaseTTL * 1000

// lockRows are the calls of the lock API. The console uses their HTTP forms.
func lockRows() []row {
	all := []via{viaHTTP, viaStream}
	holders := dimension{unit: "holders", small: 100}
	rows := slices.Concat(on(emptyStore,
		row{name: "lock-acquire", also: all, run: func(t *trial) { acquire(t, 0) }},
		row{name: "lock-acquire-session", also: all, run: func(t *trial) { acquire(t, t.session()) }},
		row{name: "lock-acquire-progress", run: acquireWithProgress},
		row{name: "lock-renew", also: all, run: renew},
		row{name: "lock-release", also: all, run: release},
		row{name: "lock-force-release", also: alsoHTTP, run: forceRelease},
		row{name: "lock-validate", also: alsoHTTP, run: func(t *trial) { validate(t, t.held(1)) }},
		row{name: "lock-get", also: alsoHTTP, run: func(t *trial) { inspect(t, t.held(1)) }},
		row{name: "lock-watch", run: watchLock},
		row{name: "lock-watch.http", run: watchLockEvents},
		row{name: "lock-remove.stream", run: removeEntry},
		row{name: "session-open", also: alsoHTTP, run: func(t *trial) { t.each(func(int) { t.openSession() }) }},
		row{name: "session-renew", also: all, run: renewSession},
		row{name: "session-close", also: alsoHTTP, run: closeSession},
	), on(largeCalls,
		row{name: "lock-acquire-keys", by: dimension{unit: "locks", small: 6}, run: acquireKeys},
		row{name: "lock-batch.stream", by: dimension{unit: "locks", small: 50}, run: func(t *trial) {
			session := t.session()
			t.each(func(int) { t.acquireBatch(t.fresh(t.size), t.size, 1, session) })
		}},
		row{name: "holders-cycle", by: holders, run: joinHolders},
		row{name: "holders-validate", by: holders, run: func(t *trial) { validate(t, t.holders()) }},
		row{name: "holders-get", by: holders, run: func(t *trial) { inspect(t, t.holders()) }},
	), on(manyLocks,
		row{name: "locks-page", by: byLocks, also: alsoHTTP, run: func(t *trial) { listLocks(t, &latchkeyv1.ListRequest{Limit: 100}, 100) }},
		row{name: "locks-list", by: byLocks, run: func(t *trial) { listLocks(t, &latchkeyv1.ListRequest{Limit: 1000}, t.size) }},
		row{name: "locks-page-by-waiters", by: byLocks, also: alsoHTTP, run: func(t *trial) {
			listLocks(t, &latchkeyv1.ListRequest{Limit: 100, ByWaiters: true}, 100)
		}},
		row{name: "locks-list-by-waiters", by: byLocks, run: func(t *trial) {
			listLocks(t, &latchkeyv1.ListRequest{Limit: 1000, ByWaiters: true}, t.size)
		}},
		row{name: "locks-holder-search", by: byLocks, also: alsoHTTP, run: func(t *trial) {
			listLocks(t, &latchkeyv1.ListRequest{Limit: 100, Holder: holderOf(t.size / 2)}, 1)
		}},
	))
	for i := range rows {
		rows[i].own = true
	}
	return rows
}

func holderOf(i int) string { return fmt.Sprintf("worker-%d.example", i) }

// request asks for lock number i, with its own lease if session is 0.
func (t *trial) request(i int, session int64) *latchkeyv1.AcquireRequest {
	r := &latchkeyv1.AcquireRequest{LockKey: t.name(i), ClientId: holderOf(i), SessionId: session}
	if session == 0 {
		r.LeaseTimeMs = lockTTLMillis
	}
	return r
}

// granted checks that a response has one grant, and returns it.
func (t *trial) granted(resp *latchkeyv1.AcquireResponse, err error) *latchkeyv1.Grant {
	if !t.check(err, resp.GetAcquired() && len(resp.GetGrants()) == 1 && resp.GetGrants()[0].GetFencingToken() > 0) {
		return nil
	}
	return resp.GetGrants()[0]
}

// held prepares n locks with their own leases.
func (t *trial) held(n int) []*latchkeyv1.Grant {
	first := t.fresh(n)
	return many(t, n, func(i int) *latchkeyv1.Grant {
		return t.granted(latchkeyv1.NewLocksClient(t.conn).Acquire(t.ctx, t.request(first+i, 0)))
	})
}

// acquireBatch acquires n locks from number first on, in some messages of a lock stream.
func (t *trial) acquireBatch(first, n, messages int, session int64) {
	calls := make([]*latchkeyv1.Call, n)
	for i := range calls {
		calls[i] = &latchkeyv1.Call{Request: &latchkeyv1.Call_Acquire{Acquire: t.request(first+i, session)}}
	}
	stream := &lockStream{conn: t.conn}
	for batch := range slices.Chunk(calls, n/messages) {
		results, err := stream.batch(t.ctx, batch...)
		if !t.ok(err) {
			return
		}
		for _, r := range results {
			t.granted(r.GetAcquire(), nil)
		}
	}
}

func acquire(t *trial, session int64) {
	first := t.fresh(t.calls)
	t.each(func(i int) { t.granted(t.locks().Acquire(t.ctx, t.request(first+i, session))) })
}

func acquireWithProgress(t *trial) {
	first := t.fresh(t.calls)
	t.each(func(i int) {
		stream, err := t.locks().AcquireStream(t.ctx, t.request(first+i, 0))
		if t.ok(err) {
			t.check(nil, drain(t, stream, func(p *latchkeyv1.AcquireProgress) int { return len(p.GetResponse().GetGrants()) }) == 1)
		}
	})
}

func acquireKeys(t *trial) {
	session, first := t.session(), t.fresh(t.calls*t.size)
	t.each(func(i int) {
		r := &latchkeyv1.AcquireRequest{SessionId: session}
		for k := range t.size {
			r.Keys = append(r.Keys, t.name(first+i*t.size+k))
		}
		resp, err := t.locks().Acquire(t.ctx, r)
		t.check(err, len(resp.GetGrants()) == t.size)
	})
}

func renew(t *trial) {
	g := t.held(1)[0]
	t.each(func(int) {
		resp, err := t.locks().Renew(t.ctx, &latchkeyv1.RenewRequest{LockKey: g.GetLockKey(), ClientId: g.GetClientId(), FencingToken: g.GetFencingToken()})
		t.check(err, resp.GetLeaseTimeMs() == lockTTLMillis)
	})
}

func (t *trial) release(g *latchkeyv1.Grant) {
	resp, err := t.locks().Release(t.ctx, &latchkeyv1.ReleaseRequest{LockKey: g.GetLockKey(), ClientId: g.GetClientId(), FencingToken: g.GetFencingToken()})
	t.check(err, resp.GetHolds() == 0)
}

// ending times a call that frees a lock, and checks that the last lock is free.
func ending(t *trial, end func(*latchkeyv1.Grant)) {
	grants := t.held(t.calls)
	t.each(func(i int) { end(grants[i]) })
	resp, err := latchkeyv1.NewLocksClient(t.conn).Get(t.ctx, &latchkeyv1.GetRequest{LockKey: grants[t.calls-1].GetLockKey()})
	t.check(err, len(resp.GetHolders()) == 0)
}

func release(t *trial) { ending(t, t.release) }

func forceRelease(t *trial) {
	ending(t, func(g *latchkeyv1.Grant) {
		_, err := t.locks().ForceRelease(t.ctx, &latchkeyv1.ForceReleaseRequest{LockKey: g.GetLockKey(), FencingToken: g.GetFencingToken()})
		t.ok(err)
	})
}

func closeSession(t *trial) {
	ending(t, func(g *latchkeyv1.Grant) {
		_, err := t.locks().CloseSession(t.ctx, &latchkeyv1.CloseSessionRequest{SessionId: g.GetSessionId()})
		t.ok(err)
	})
}

func removeEntry(t *trial) {
	grants := t.held(t.calls)
	entries := many(t, t.calls, func(i int) *latchkeyv1.QueueEntry {
		resp, err := t.locks().Get(t.ctx, &latchkeyv1.GetRequest{LockKey: grants[i].GetLockKey()})
		if !t.check(err, len(resp.GetHolders()) == 1) {
			return nil
		}
		return &latchkeyv1.QueueEntry{Key: resp.GetHolders()[0].GetKey(), FencingToken: grants[i].GetFencingToken()}
	})
	stream := &lockStream{conn: t.conn}
	t.each(func(i int) {
		_, err := stream.batch(t.ctx, &latchkeyv1.Call{Request: &latchkeyv1.Call_Remove{Remove: entries[i]}})
		t.ok(err)
	})
}

// validate times the validation of the last of a lock's holders.
func validate(t *trial, holders []*latchkeyv1.Grant) {
	g := holders[len(holders)-1]
	t.each(func(int) {
		resp, err := t.locks().Validate(t.ctx, &latchkeyv1.ValidateRequest{LockKey: g.GetLockKey(), FencingToken: g.GetFencingToken()})
		t.check(err, resp.GetValid())
	})
}

func inspect(t *trial, holders []*latchkeyv1.Grant) {
	t.each(func(int) {
		resp, err := t.locks().Get(t.ctx, &latchkeyv1.GetRequest{LockKey: holders[0].GetLockKey()})
		t.check(err, len(resp.GetHolders()) == len(holders))
	})
}

// watchLock times a watch up to its description of the queue.
func watchLock(t *trial) {
	g := t.held(1)[0]
	t.each(func(int) {
		ctx, cancel := context.WithCancel(t.ctx)
		defer cancel()
		stream, err := t.locks().Watch(ctx, &latchkeyv1.WatchRequest{LockKey: g.GetLockKey()})
		if t.ok(err) {
			resp, err := stream.Recv()
			t.check(err, len(resp.GetEvents()) > 0)
		}
	})
}

func watchLockEvents(t *trial) {
	g := t.held(1)[0]
	t.each(func(int) {
		body, err := send(t.ctx, t.url+"/api/v1/locks/"+g.GetLockKey()+"/watch", nil)
		if t.ok(err) {
			line, err := bufio.NewReader(body).ReadString('\n')
			t.check(err, line == "event: queued\n")
			t.ok(body.Close())
		}
	})
}

func (t *trial) openSession() int64 {
	resp, err := t.locks().OpenSession(t.ctx, &latchkeyv1.OpenSessionRequest{TtlMs: lockTTLMillis})
	t.check(err, resp.GetSessionId() != 0)
	return resp.GetSessionId()
}

func renewSession(t *trial) {
	id := t.session()
	t.each(func(int) {
		resp, err := t.locks().RenewSession(t.ctx, &latchkeyv1.RenewSessionRequest{SessionId: id})
		t.check(err, resp.GetSessionId() == id && resp.GetTtlMs() == lockTTLMillis)
	})
}

// share makes client i a holder of the shared lock.
func (t *trial) share(i int) *latchkeyv1.Grant {
	r := t.request(i, 0)
	r.LockKey, r.Mode = t.name(0), latchkeyv1.Mode_SHARED
	return t.granted(t.locks().Acquire(t.ctx, r))
}

func (t *trial) holders() []*latchkeyv1.Grant {
	return shared(t, "holders", func() []*latchkeyv1.Grant { return many(t, t.size, t.share) })
}

// joinHolders times an acquire and a release of a lock with many holders.
func joinHolders(t *trial) {
	t.holders()
	t.each(func(i int) { t.release(t.share(t.size + i)) })
}

// listLocks times the pages that it takes to get want locks.
func listLocks(t *trial, r *latchkeyv1.ListRequest, want int) {
	shared(t, "locks", func() bool {
		t.acquireBatch(0, t.size, t.size/100, t.session())
		return true
	})
	r.Prefix = string(allKeys)
	t.each(func(int) {
		r.Cursor = ""
		found := 0
		for more := true; more; {
			resp, err := t.locks().List(t.ctx, r)
			found += len(resp.GetLocks())
			r.Cursor = resp.GetCursor()
			more = t.ok(err) && r.Cursor != "" && (found < want || r.GetHolder() != "")
		}
		t.check(nil, found == want)
	})
}

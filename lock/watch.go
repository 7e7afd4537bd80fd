package lock

import (
	"context"
	"errors"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/internal/admission/delivery"
	"github.com/latchkey-db/latchkey/internal/format/queue"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/router"
)

// EventKind says what has happened to a queue entry.
type EventKind string

// The kinds of events.
const (
	// Queued means that the entry was created.
	Queued EventKind = "queued"
	// Granted means that the entry has the lock from now on.
	Granted EventKind = "granted"
	// Released means that a holder's entry was deleted before its lease ended, by the holder or by force.
	Released EventKind = "released"
	// Expired means that the entry had the lock until its lease ended.
	Expired EventKind = "expired"
	// Ended means that a holder's entry is gone, and it is no longer known whether it was released or expired.
	Ended EventKind = "ended"
	// Left means that a waiter's entry is gone.
	Left EventKind = "left"
)

// Event is something that has happened in a queue.
type Event struct {
	Kind EventKind
	EntryRef
	Entry
}

// ErrCompacted is returned for a watch from a revision whose history is no longer complete.
var ErrCompacted = errors.New("lock: the requested revision has been compacted")

// Watch calls emit with a lock's events from revision from on, once per revision and in order, so that another watch can
// resume at the next revision. If from is 0, the first call has the current entries as Queued events, and the holders also
// as Granted. Otherwise it has no events, and the revision before from. An idle watch emits its revision, without events,
// every five seconds. Watch returns when ctx ends, or with the error of emit.
func (s *Service) Watch(ctx context.Context, name string, from int64, emit func(rev int64, events []Event) error) error {
	switch err := checkNames(name, ""); {
	case err != nil:
		return err
	case from < 0:
		return &FieldError{"from", "is negative"}
	}
	prefix := prefixOf([]byte(name))
	span := under(prefix)
	if from > 0 {
		span.Revision = max(from-1, 1)
	}
	resp, err := s.store.Read(ctx, router.Query{Range: span, Filter: router.Queue})
	if err != nil {
		return err
	}
	v := &viewer{
		s: s, prefix: prefix, queue: queue.New(nil), entries: make(map[string]Event), ends: make(map[string]time.Time), known: resp.Header.Revision,
		sizes: make(map[string]int64),
	}
	initial := putEvents(entries(prefix, resp.Kvs))
	if err := v.retain(ctx, initial); err != nil {
		return err
	}
	there, start := v.see(ctx, initial, resp.Header.Revision), resp.Header.Revision+1
	if from > 0 {
		there, start = nil, from
	}
	o := s.newObserver(ctx, prefix)
	defer o.close()
	p := &progress{watchers: o.watchers, emit: func(rev int64, events []Event) error {
		if err := o.access.Check(ctx); err != nil { // a progress revision does not pass the observer's check
			return err
		}
		return emit(rev, events)
	}}
	if err := p.send(start-1, there); err != nil {
		return err
	}
	o.idle = func(ctx context.Context) (time.Duration, error) {
		next, err := p.report()
		return min(next, v.learn(ctx)), err
	}
	err = o.watch(ctx, mvcc.WatchOptions{Key: span.Key, End: span.RangeEnd, Start: start}, func(b *mvcc.WatchBatch) (bool, error) {
		return false, v.seeAll(ctx, b.Events, p.send)
	})
	if err == nil {
		return ErrCompacted
	}
	return err
}

// viewer converts the events of a queue's keys into lock events.
type viewer struct {
	s      *Service
	prefix string
	queue  *queue.Queue
	// entries has the existing entries, by key.
	entries map[string]Event
	// known is the revision at which the watch began. Later events are seen as they happen.
	known int64
	// ends has, by key, the earliest time at which a holder's lease can expire, if that is known.
	ends map[string]time.Time
	// sizes has the estimated memory of each entry, and bytes their sum.
	sizes map[string]int64
	bytes int64
}

// retain charges the client for the viewer's copy of the queue as it will be after some events.
func (v *viewer) retain(ctx context.Context, events []*mvccpb.Event) error {
	for _, ev := range events {
		key := string(ev.Kv.Key)
		v.bytes -= v.sizes[key]
		delete(v.sizes, key)
		if asEntryEvent(v.prefix, ev).Type == mvccpb.Event_PUT {
			v.sizes[key] = trackedBytes(ev.Kv)
			v.bytes += v.sizes[key]
		}
	}
	return delivery.From(ctx).Retain(v.bytes)
}

// ttlCheckMargin is how long before a holder's lease may end the viewer asks whether it was renewed,
// and how long it waits until it asks again.
const ttlCheckMargin = time.Second

// learn reads the TTLs of the holders' leases that may expire soon, and returns the time until it should run again. An
// entry that is deleted before its lease's earliest expiry has not expired.
func (v *viewer) learn(ctx context.Context) time.Duration {
	now, next := v.s.now(), progressInterval
	for e := v.queue.First(); e != nil && e.Holds; e = e.Next() {
		if v.entries[e.Name].Auxiliary {
			continue
		}
		end, ok := v.ends[e.Name]
		if !ok || end.Sub(now) <= ttlCheckMargin {
			// A failed read is retried. A lease that was never seen may have been revoked by a release.
			if left, there, err := v.s.remaining(ctx, v.entries[e.Name].EntryRef); err == nil && there {
				end = now.Add(left)
				v.ends[e.Name] = end
			}
		}
		next = min(next, max(end.Sub(now)-ttlCheckMargin, ttlCheckMargin))
	}
	return next
}

// putEvents converts existing keys into put events.
func putEvents(kvs []*mvccpb.KeyValue) []*mvccpb.Event {
	events := make([]*mvccpb.Event, len(kvs))
	for i, kv := range kvs {
		events[i] = &mvccpb.Event{Kv: kv}
	}
	return events
}

// seeAll calls see for each revision in events, and emits the results.
func (v *viewer) seeAll(ctx context.Context, events []*mvccpb.Event, emit func(int64, []Event) error) error {
	if err := v.retain(ctx, events); err != nil {
		return err
	}
	for len(events) > 0 {
		rev, n := events[0].Kv.ModRevision, 1
		for n < len(events) && events[n].Kv.ModRevision == rev {
			n++
		}
		if out := v.see(ctx, events[:n], rev); len(out) > 0 {
			if err := emit(rev, out); err != nil {
				return err
			}
		}
		events = events[n:]
	}
	return nil
}

// see applies the queue's changes of one revision, and returns the resulting lock events.
func (v *viewer) see(ctx context.Context, events []*mvccpb.Event, rev int64) (out []Event) {
	for _, ev := range events {
		key := string(ev.Kv.Key)
		if of, ok := strings.CutSuffix(key, reasonSuffix); ok && ev.Type == mvccpb.Event_PUT && v.queue.Get(of) != nil {
			p := v.entries[of]
			p.Reason = queue.EntryOf(ev.Kv).Reason
			v.entries[of] = p
		}
		if asEntryEvent(v.prefix, ev).Type == mvccpb.Event_DELETE {
			if e := v.queue.Get(key); e != nil && !v.entries[key].Auxiliary {
				out = append(out, v.gone(ctx, e, rev))
			}
			v.queue.Delete(key, ev.Kv.ModRevision)
			delete(v.entries, key)
			delete(v.ends, key)
			continue
		}
		p := Event{Kind: Queued, EntryRef: entryRefOf(ev.Kv), Entry: queue.EntryOf(ev.Kv)}
		if v.queue.Get(key) == nil && !p.Auxiliary {
			out = append(out, p)
		}
		if was := v.entries[key]; was.Lease != p.Lease || was.TTL != p.TTL {
			delete(v.ends, key)
		}
		v.entries[key] = p
		v.queue.Put(ev.Kv)
	}
	v.queue.Advance(func(e *queue.Key) {
		if p := v.entries[e.Name]; !p.Auxiliary {
			p.Kind = Granted
			out = append(out, p)
		}
	})
	return out
}

// gone returns the event for an entry that was deleted at rev. A holder was released if its lease still exists or cannot
// have expired yet. It has expired if its lease is gone, but existed when the watch last read it.
func (v *viewer) gone(ctx context.Context, e *queue.Key, rev int64) Event {
	p := v.entries[e.Name]
	end, learned := v.ends[e.Name]
	switch {
	case !e.Holds:
		p.Kind = Left
	case p.Reason != "", learned && v.s.now().Before(end):
		p.Kind = Released
	case rev > v.known && p.Own && v.s.Age(p.Asked) < time.Duration(p.TTL)*time.Second/2:
		p.Kind = Released // its lease was too young to expire
	default:
		p.Kind = Ended
		left, err := v.s.Remaining(ctx, p.EntryRef)
		switch {
		case err != nil:
		case left > 0:
			p.Kind = Released
		case learned && rev > v.known:
			p.Kind = Expired
		}
	}
	return p
}

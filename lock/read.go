package lock

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"strconv"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/queue"
	"github.com/latchkey-db/latchkey/router"
)

// clientKey returns the key of a client's entry if it has a lease of its own. The key depends only on the
// client, so that a retry at any node finds it.
func clientKey(prefix, client string) string {
	sum := sha256.Sum256([]byte(client))
	return prefix + strconv.FormatUint(binary.BigEndian.Uint64(sum[:8])>>1, 16)
}

// sessionKey returns the key of a session's entry, which is the one that etcd's recipes use for a lease.
func sessionKey(name string, session int64) string {
	return name + "/" + strconv.FormatInt(session, 16)
}

// minHashDigits is the fewest digits that a client's hash or a drawn lease ID has, except in two cases per million.
const minHashDigits = 12

// MayBeEntry reports whether a key on a lease is named like a queue entry: after that lease, after its client, or after
// an earlier lease.
func MayBeEntry(key []byte, lease int64) bool {
	prefix := keys.Directory(key)
	name := string(key[len(prefix):])
	id, err := strconv.ParseInt(name, 16, 64)
	return len(prefix) > len("/") && err == nil && (id == lease || len(name) >= minHashDigits)
}

// under returns a request for all keys with a prefix.
func under(prefix string) *pb.RangeRequest {
	return &pb.RangeRequest{Key: []byte(prefix), RangeEnd: keys.PrefixEnd([]byte(prefix))}
}

// entries returns the queue entries among the keys under prefix, in queue order. It reuses kvs.
func entries(prefix string, kvs []*mvccpb.KeyValue) []*mvccpb.KeyValue {
	kvs = slices.DeleteFunc(kvs, func(kv *mvccpb.KeyValue) bool { return !queue.IsEntry(prefix, kv) })
	sortQueue(kvs)
	return kvs
}

// sortQueue turns key order into queue order.
func sortQueue(kvs []*mvccpb.KeyValue) {
	slices.SortStableFunc(kvs, func(a, b *mvccpb.KeyValue) int { return cmp.Compare(a.CreateRevision, b.CreateRevision) })
}

// asEntryEvent returns what a change of a key under prefix means for the lock API's queue. The put of a key
// that is not an entry counts as a deletion, in case it was one.
func asEntryEvent(prefix string, ev *mvccpb.Event) *mvccpb.Event {
	if ev.Type == mvccpb.Event_PUT && !queue.IsEntry(prefix, ev.Kv) {
		return &mvccpb.Event{Type: mvccpb.Event_DELETE, Kv: ev.Kv}
	}
	return ev
}

// standings returns the queue that consists of kvs, which are in queue order.
func standings(kvs []*mvccpb.KeyValue) *Queue {
	queued := queue.New(kvs)
	queued.Advance(func(*queue.Key) {})
	q := &Queue{Entries: make([]Standing, 0, len(kvs))}
	for _, kv := range kvs {
		e := standingOf(kv)
		e.Holds, e.Position = queued.Get(e.Key).Holds, len(q.Entries)
		e.Standby = queue.Flag(queue.IsStandby(kv))
		if !e.Auxiliary {
			q.Entries = append(q.Entries, *e)
		} else if e.Position == 0 || q.Entries[e.Position-1].Token != e.Token {
			q.noteLeftover(e)
		}
	}
	return q
}

// standingOf decodes a key. Holds and Position are left unset.
func standingOf(kv *mvccpb.KeyValue) *Standing {
	e := &Standing{EntryRef: entryRefOf(kv), Entry: queue.EntryOf(kv), mod: kv.ModRevision}
	// Anyone who may write the key can write its value, and cancellations run with the server's
	// permissions. So the value must not be able to point at other keys.
	if e.DelayKey != nil {
		suffix, ok := strings.CutPrefix(e.DelayKey.Key, e.Key+"-")
		if _, err := strconv.ParseInt(suffix, 16, 64); !ok || err != nil {
			e.DelayKey = nil
		}
	}
	if e.Minimum != nil && !validMinimum(e.Key, e.Minimum) {
		e.Minimum = nil
	}
	e.TTL, e.Delay = min(max(e.TTL, 0), seconds(MaxTTL)), min(max(e.Delay, 0), seconds(MaxDelay))
	return e
}

func entryRefOf(kv *mvccpb.KeyValue) EntryRef {
	return EntryRef{Key: string(kv.Key), Lease: kv.Lease, Token: kv.CreateRevision}
}

// load reads one key linearizably. It returns nil if the key does not exist.
func (s *Service) load(ctx context.Context, key string) (e *Standing, rev int64, err error) {
	kv, header, err := s.read(ctx, key)
	if kv != nil {
		e = standingOf(kv)
	}
	return e, header.GetRevision(), err
}

// loader returns load of a key in the form that update takes.
func (s *Service) loader(ctx context.Context, key string) func() (*Standing, error) {
	return func() (*Standing, error) {
		e, _, err := s.load(ctx, key)
		return e, err
	}
}

// loadLocal reads one key from this node's replica, if it has one. The result may be stale or nil.
func (s *Service) loadLocal(ctx context.Context, key string) *Standing {
	r := &pb.RangeRequest{Key: []byte(key)}
	if !s.local(r.Key) {
		return nil
	}
	if resp, _ := s.store.Read(ctx, router.Query{Range: r, Consistency: router.Hint}); len(resp.GetKvs()) > 0 {
		return standingOf(resp.Kvs[0])
	}
	return nil
}

// find reads the entry with a token linearizably. If only its lock-delay key or hold key is left it returns that, and
// otherwise nil. ErrNotHolder means that the token has not been issued yet.
func (s *Service) find(ctx context.Context, name string, token int64) (e *Standing, err error) {
	var rev int64
	err = s.query(ctx, query{name: name, upTo: token, visit: func(x *index) {
		e, rev = cmp.Or(firstWithToken(x.entries, token), firstWithToken(x.delayKeys, token)), x.rev
	}})
	if err == nil && token > rev {
		return nil, ErrNotHolder
	}
	return e, err
}

// hint returns the entry with a token from the local replica, or nil. It may be stale.
func (s *Service) hint(ctx context.Context, name, client string, token int64) *Standing {
	prefix := prefixOf([]byte(name))
	if client != "" {
		resp, _ := s.store.Read(ctx, router.Query{Range: &pb.RangeRequest{Key: []byte(clientKey(prefix, client))}, Consistency: router.Hint})
		if e := withToken(prefix, resp, token); e != nil {
			return e
		}
	}
	r := oldest(prefix)
	r.MinCreateRevision = token
	resp, err := s.store.Read(ctx, router.Query{Range: r, Consistency: router.Hint})
	if err != nil {
		// The queue may span shards, which would have to sort all its keys to find the oldest.
		r = under(prefix)
		r.Limit = shortQueue
		resp, _ = s.store.Read(ctx, router.Query{Range: r, Filter: router.Queue, Consistency: router.Peek})
	}
	return withToken(prefix, resp, token)
}

// withToken returns the first entry with a token in a response, which may be nil.
func withToken(prefix string, resp *pb.RangeResponse, token int64) *Standing {
	for _, kv := range resp.GetKvs() {
		if kv.CreateRevision == token && queue.IsEntry(prefix, kv) {
			return standingOf(kv)
		}
	}
	return nil
}

// mayBeBusy returns false if the local replica has no key under prefix.
func (s *Service) mayBeBusy(ctx context.Context, prefix string) bool {
	r := under(prefix)
	r.Limit, r.KeysOnly = 1, true
	resp, err := s.store.Read(ctx, router.Query{Range: r, Consistency: router.Hint})
	return err != nil || len(resp.Kvs) > 0
}

package lockwaits

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/internal/base/bounded"
	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/queue"
	"github.com/latchkey-db/latchkey/lock"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/router"
)

// Shard is a shard that this node leads.
type Shard struct {
	Store *mvcc.Store
	Keys  keys.Span
}

// kind says whether a wait can be a fault.
type kind int

const (
	forLock kind = iota
	forElection
	kinds
)

// summary describes a queue.
type summary struct {
	// prefix is that of the queue's keys.
	prefix string
	// granted is the newest holder's token. It changes with every grant.
	granted int64
	// holders omits the lock-delay keys and hold keys. holder is the oldest.
	holders int
	holder  holder
	waiting [kinds]waiting
}

// holder describes an entry that holds a lock. Its texts are shortened.
type holder struct {
	lock.EntryRef

	name, metadata string
	asked          queue.Epoch
}

func (s *summary) hasWaiters() bool { return s.waiting[forLock].count+s.waiting[forElection].count > 0 }

// waiting describes the waiters of one kind.
type waiting struct {
	count int
	// token is that of the oldest, and asked that of the oldest whose entry has a time.
	token int64
	asked queue.Epoch
}

// summarizer builds a summary from the keys under its prefix, in the order of their create revisions.
type summarizer struct {
	summary

	head *queue.Queue
	// blocked is set after the first key that does not hold the lock.
	blocked bool
}

func newSummarizer(prefix string) *summarizer {
	return &summarizer{prefix: prefix, head: queue.New(nil)}
}

func (s *summarizer) add(kv *mvccpb.KeyValue) {
	if !queue.IsEntry(s.prefix, kv) {
		return
	}
	if !s.blocked {
		s.head.Put(kv)
		s.blocked = true
		s.head.Advance(func(*queue.Key) { s.granted, s.blocked = kv.CreateRevision, false })
	}
	switch entry := queue.EntryOf(kv); {
	case entry.Auxiliary:
	case !s.blocked:
		s.addHolder(kv, &entry)
	case queue.IsStandby(kv):
		s.waiting[forElection].add(kv, &entry)
	default:
		s.waiting[forLock].add(kv, &entry)
	}
}

// addHolder omits a value that etcd's API wrote, which may be any data.
func (s *summarizer) addHolder(kv *mvccpb.KeyValue, e *queue.Entry) {
	s.holders++
	if s.holders == 1 {
		ref := lock.EntryRef{Key: string(kv.Key), Lease: kv.Lease, Token: kv.CreateRevision}
		s.holder = holder{ref, bounded.Excerpt(cmp.Or(string(e.HolderName), e.Client, ref.Key)), bounded.Excerpt(e.Metadata), e.Asked}
	}
}

func (w *waiting) add(kv *mvccpb.KeyValue, e *queue.Entry) {
	w.count++
	w.token = cmp.Or(w.token, kv.CreateRevision)
	w.asked = cmp.Or(w.asked, e.Asked)
}

// mayBeQueued reports whether a key is named like a queue entry, or like the lock-delay key or hold key of one.
func mayBeQueued(key []byte, _ int64) bool {
	name := bytes.TrimPrefix(key[len(keys.Directory(key)):], []byte("-")) // a lease's ID may be negative
	digits, _, _ := bytes.Cut(name, []byte("-"))
	_, err := strconv.ParseUint(string(digits), 16, 64)
	return err == nil
}

// shardScan has the queues of one state of a shard. It omits those with a single key, unless they are divided or awaited.
type shardScan struct {
	state state
	// queues is keyed by prefix.
	queues map[string]*scanned
}

// state tells whether some keys have changed: a write raises rev, and a deletion lowers size.
type state struct {
	rev  int64
	size int
}

// scanned summarizes a queue's keys in one shard. It is immutable.
type scanned struct {
	summary

	state state
	// divided says that the queue may have more keys in other shards.
	divided bool
}

// scanShard finds the queues of a shard. It takes whatever has not changed from the last round, because loading values is slow.
func (m *Monitor) scanShard(ctx context.Context, shard Shard) (shardScan, error) {
	last := m.scans[shard.Store]
	view := shard.Store.View()
	defer view.Close()
	current := state{view.Rev(), view.Len()}
	if current == last.state {
		return last, nil
	}
	m.pause += time.Duration(view.Len()) * pausePerKey
	queues := make(map[string]*scanned, len(last.queues))
	err := view.EachLeasedDirectory(shard.Keys, func(d mvcc.LeasedDirectory) error {
		divided := bytes.HasPrefix(shard.Keys.Start, d.Name()) || bytes.HasPrefix(shard.Keys.End, d.Name())
		if d.Len() == 1 && !divided && m.awaited[string(d.Name())] == nil || len(d.Name()) == len("/") {
			return nil
		}
		q, current := last.queues[string(d.Name())], state{d.Modified(), d.Len()}
		if q == nil || q.state != current {
			m.pause += time.Duration(d.Len()) * pausePerValue
			s := newSummarizer(string(d.Name()))
			if err := d.ByCreation(mayBeQueued, s.add); err != nil {
				return err
			}
			q = &scanned{s.summary, current, divided}
		}
		queues[q.prefix] = q
		return ctx.Err()
	})
	if err != nil {
		return shardScan{}, fmt.Errorf("scan the queues: %w", err)
	}
	return shardScan{current, queues}, nil
}

// readDivided summarizes a queue that may span shards. The summary is empty unless shard has the oldest entry.
func (m *Monitor) readDivided(ctx context.Context, shard Shard, prefix string) summary {
	under := &pb.RangeRequest{Key: []byte(prefix), RangeEnd: keys.PrefixEnd([]byte(prefix))}
	resp, err := m.Read(ctx, router.Query{Range: under, Filter: router.Queue})
	if err != nil {
		return summary{} // other alerts report a shard that is down
	}
	m.pause += time.Duration(resp.Count)*pausePerKey + time.Duration(len(resp.Kvs))*pausePerValue
	entries := slices.DeleteFunc(resp.Kvs, func(kv *mvccpb.KeyValue) bool { return !queue.IsEntry(prefix, kv) })
	slices.SortStableFunc(entries, func(a, b *mvccpb.KeyValue) int { return cmp.Compare(a.CreateRevision, b.CreateRevision) })
	if len(entries) == 0 || !shard.Keys.Contains(entries[0].Key) {
		return summary{}
	}
	s := newSummarizer(prefix)
	for _, kv := range entries {
		s.add(kv)
	}
	return s.summary
}

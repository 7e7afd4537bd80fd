package lockwaits

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/queue"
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

// contended summarizes a queue that has waiters.
type contended struct {
	// prefix is that of the queue's keys, and rev the revision at which it was read.
	prefix string
	rev    int64
	// granted is the newest holder's token. It changes with every grant.
	granted int64
	waiting [kinds]waiting
}

// waiting describes the waiters of one kind.
type waiting struct {
	count int
	// token and asked are those of the oldest.
	token int64
	asked queue.Epoch
}

// summarizer builds a summary from the keys under its prefix, in the order of their create revisions.
type summarizer struct {
	contended

	holders *queue.Queue
	// blocked is set after the first key that does not hold the lock.
	blocked bool
}

func newSummarizer(prefix string, rev int64) *summarizer {
	return &summarizer{prefix: prefix, rev: rev, holders: queue.New(nil)}
}

func (s *summarizer) add(kv *mvccpb.KeyValue) {
	if !queue.IsEntry(s.prefix, kv) {
		return
	}
	if !s.blocked {
		s.holders.Put(kv)
		s.blocked = true
		s.holders.Advance(func(k *queue.Key) { s.granted, s.blocked = k.Created, false })
	}
	if !s.blocked {
		return
	}
	entry, w := queue.EntryOf(kv), &s.waiting[forLock]
	if entry.Auxiliary {
		return
	}
	if queue.IsStandby(kv) {
		w = &s.waiting[forElection]
	}
	if w.count == 0 {
		w.token, w.asked = kv.CreateRevision, entry.Asked
	}
	w.count++
}

// appendTo appends the summary if the queue has waiters.
func (s *summarizer) appendTo(queues []contended) []contended {
	if s.waiting[forLock].count+s.waiting[forElection].count == 0 {
		return queues
	}
	return append(queues, s.contended)
}

// mayBeQueued reports whether a key is named like a queue entry, or like the lock-delay key or hold key of one.
func mayBeQueued(key []byte, _ int64) bool {
	name := bytes.TrimPrefix(key[len(keys.Directory(key)):], []byte("-")) // a lease's ID may be negative
	digits, _, _ := bytes.Cut(name, []byte("-"))
	_, err := strconv.ParseUint(string(digits), 16, 64)
	return err == nil
}

// shardScan has the queues of one state of a shard.
type shardScan struct {
	// rev and size identify the state.
	rev  int64
	size int
	// queues are those that lie within the shard.
	queues []contended
	// divided has the prefixes of the queues that have entries here, and may have more on other shards.
	divided []string
}

// scanShard finds the contended queues of a shard. It returns last, which may be nil, if the shard has not changed since.
func scanShard(ctx context.Context, shard Shard, last *shardScan) (*shardScan, error) {
	view := shard.Store.View()
	defer view.Close()
	if last != nil && last.rev == view.Rev() && last.size == view.Len() {
		return last, nil
	}
	scan := &shardScan{rev: view.Rev(), size: view.Len()}
	err := view.EachLeasedDirectory(shard.Keys, func(d mvcc.LeasedDirectory) error {
		divided := bytes.HasPrefix(shard.Keys.Start, d.Name()) || bytes.HasPrefix(shard.Keys.End, d.Name())
		if d.Len() == 1 && !divided || len(d.Name()) == len("/") {
			return nil
		}
		s := newSummarizer(string(d.Name()), scan.rev)
		if err := d.ByCreation(mayBeQueued, s.add); err != nil {
			return err
		}
		switch {
		case !divided:
			scan.queues = s.appendTo(scan.queues)
		case s.granted != 0:
			scan.divided = append(scan.divided, s.prefix)
		}
		return ctx.Err()
	})
	if err != nil {
		return nil, fmt.Errorf("scan the queues: %w", err)
	}
	return scan, nil
}

// readDivided appends the summary of a queue that may span shards. Only the shard with the oldest entry does so.
func (m *Monitor) readDivided(ctx context.Context, queues []contended, shard Shard, prefix string) []contended {
	under := &pb.RangeRequest{Key: []byte(prefix), RangeEnd: keys.PrefixEnd([]byte(prefix))}
	resp, err := m.Read(ctx, router.Query{Range: under, Filter: router.Queue})
	if err != nil {
		return queues // other alerts report a shard that is down
	}
	entries := slices.DeleteFunc(resp.Kvs, func(kv *mvccpb.KeyValue) bool { return !queue.IsEntry(prefix, kv) })
	slices.SortStableFunc(entries, func(a, b *mvccpb.KeyValue) int { return cmp.Compare(a.CreateRevision, b.CreateRevision) })
	if len(entries) == 0 || !shard.Keys.Contains(entries[0].Key) {
		return queues
	}
	s := newSummarizer(prefix, resp.Header.Revision)
	for _, kv := range entries {
		s.add(kv)
	}
	return s.appendTo(queues)
}

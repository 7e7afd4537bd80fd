package expiries

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"regexp"
	"strings"
	"time"

	"golang.org/x/time/rate"
	"google.golang.org/protobuf/proto"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/base/bounded"
	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/lock"
)

const (
	// A round examines up to roundKeys keys, and starts none after roundTime. Each has keyTimeout.
	roundKeys             = 256
	roundTime, keyTimeout = time.Second, 5 * time.Second
	// commitPause precedes a round, so that the replica has committed the expiries.
	commitPause = 50 * time.Millisecond
	// After a round, the recorder pauses pauseFactor times as long. A mass expiry thus leaves the CPU to clients.
	pauseFactor = 4
	// The keys of one lock that expire within sameCrash are checked against one read of its queue.
	sameCrash = time.Second
	// The log gets linesPerSecond lines, after a burst of lineBurst.
	linesPerSecond, lineBurst = 1, 100
	// summaryInterval is the shortest time between two lines that count the omitted ones.
	summaryInterval = 10 * time.Second
)

// History is the part of lock.Service that reads past queues.
type History interface {
	EntryAt(ctx context.Context, key string, rev int64) (name string, _ lock.EntryRef, _ error)
	QueueAt(ctx context.Context, name string, rev int64) (*lock.Queue, error)
}

// Recorder turns a log's pending keys into records, counts and log lines.
type Recorder struct {
	Log      *Log
	History  History
	Timeline lock.Timeline
	// Describe returns a queue entry with its details as of a time.
	Describe func(ctx context.Context, q *lock.Queue, e *lock.Standing, at time.Time) *latchkeyv1.Place
	// Count is called with the key of each expired holder, at the node that led its shard.
	Count  func(key string)
	Logger *slog.Logger

	lines *rate.Limiter
	// queues has those of the locks whose keys have just expired.
	queues map[string]*pastQueue
	// omitted counts the expiries, and unexamined the keys, that have got no line since the last summary.
	omitted, unexamined int
}

// pastQueue is a lock's queue just before an expiry.
type pastQueue struct {
	*lock.Queue

	at time.Time
	// holderExpired is set after the expiry of one of its holders.
	holderExpired bool
}

// Run records expiries until ctx ends.
func (r *Recorder) Run(ctx context.Context) {
	r.lines, r.queues = rate.NewLimiter(linesPerSecond, lineBurst), make(map[string]*pastQueue)
	summaries := time.NewTicker(summaryInterval)
	defer summaries.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-summaries.C:
			r.summarize(ctx)
			r.forgetQueues(time.Now().Add(-summaryInterval))
		case <-r.Log.wake:
			timing.Sleep(ctx, commitPause)
			began := time.Now()
			r.round(ctx)
			timing.Sleep(ctx, pauseFactor*time.Since(began))
		}
	}
}

// round examines the oldest pending keys. If it runs out of time, the others stay pending.
func (r *Recorder) round(ctx context.Context) {
	began := time.Now()
	for i := 0; i < roundKeys && time.Since(began) < roundTime; i++ {
		k, skipped, ok := r.Log.take()
		r.unexamined += skipped
		if !ok {
			return
		}
		if i == 0 {
			r.forgetQueues(k.at.Add(-sameCrash))
		}
		if !k.leading {
			// A follower may be replaying its log or catching up.
			now := time.Now()
			age, known := r.Timeline.Age(k.rev, now)
			if !known {
				continue
			}
			k.at = now.Add(-max(age, now.Sub(k.at)))
		}
		if err := r.examine(ctx, k); err != nil {
			r.Log.lost(k.at)
			if k.leading {
				r.unexamined++
			}
		}
	}
}

func (r *Recorder) forgetQueues(before time.Time) {
	maps.DeleteFunc(r.queues, func(_ string, q *pastQueue) bool { return q.at.Before(before) })
}

// covers reports whether an earlier read of a queue decides if an expired entry was a holder. That saves a read for each
// waiter of a crashed fleet, and omits the waiters that reach the head of the queue only for an instant.
func (r *Recorder) covers(ctx context.Context, q *pastQueue, k expiredKey, ref lock.EntryRef) bool {
	if q == nil || k.at.Sub(q.at) > sameCrash {
		return false
	}
	e := q.Entry(ref)
	if e == nil {
		return false
	}
	if e.Holds || q.holderExpired {
		return true
	}
	// The waiter may have got the lock since, if the holder has released it.
	first := q.Entries[0].EntryRef
	_, now, _ := r.History.EntryAt(ctx, first.Key, k.rev-1)
	return now.Token == first.Token
}

// examine records an expired key if it held a lock.
func (r *Recorder) examine(ctx context.Context, k expiredKey) error {
	ctx, cancel := context.WithTimeout(ctx, keyTimeout)
	defer cancel()
	name, ref, err := r.History.EntryAt(ctx, k.key, k.rev-1)
	if name == "" {
		return err
	}
	q := r.queues[name]
	if !r.covers(ctx, q, k, ref) {
		read, err := r.History.QueueAt(ctx, name, k.rev-1)
		if err != nil {
			return err
		}
		q = &pastQueue{Queue: read, at: k.at}
		r.queues[name] = q
	}
	holder := q.Entry(ref)
	if holder == nil || !holder.Holds {
		return nil
	}
	q.holderExpired = true
	e := &latchkeyv1.Expiry{LockKey: strings.ToValidUTF8(name, "\uFFFD"), Holder: r.Describe(ctx, q.Queue, holder, k.at), Revision: k.rev}
	r.Log.add(record{expiry: e, at: k.at, size: proto.Size(e)})
	if k.leading {
		r.Count(k.key)
		r.write(ctx, e)
	}
	return nil
}

// processName matches the HOST:PID that the clients use as a candidate's default value, and an address with a port.
var processName = regexp.MustCompile(`^[\w.-]+:\d+(:[0-9a-f]+)?$`)

// write logs an expiry. It omits a value that etcd's API wrote, which may be any data, unless that names a process.
func (r *Recorder) write(ctx context.Context, e *latchkeyv1.Expiry) {
	if !r.lines.Allow() {
		r.omitted++
		return
	}
	h := e.GetHolder()
	attrs := []slog.Attr{
		slog.String("lock", bounded.Message(e.GetLockKey())),
		slog.String("holder", bounded.Message(cmp.Or(h.GetClientId(), h.GetHolderName(), processName.FindString(h.GetValue()), string(h.GetKey())))),
		slog.Int64("token", h.GetFencingToken()),
	}
	if h.HeldMs != nil {
		attrs = append(attrs, slog.Duration("held", time.Duration(h.GetHeldMs())*time.Millisecond))
	} else if h.GetWaitedMs() > 0 {
		attrs = append(attrs, slog.Duration("held_at_most", time.Duration(h.GetWaitedMs())*time.Millisecond))
	}
	if h.GetClientId() != "" && h.GetHolderName() != "" {
		attrs = append(attrs, slog.String("holder_name", h.GetHolderName()))
	}
	if h.GetMetadata() != "" {
		attrs = append(attrs, slog.String("metadata", bounded.Message(h.GetMetadata())))
	}
	r.Logger.LogAttrs(ctx, slog.LevelWarn, "a held lock expired", attrs...)
}

func (r *Recorder) summarize(ctx context.Context) {
	if r.omitted+r.unexamined > 0 {
		r.Logger.LogAttrs(ctx, slog.LevelWarn, "more locks expired than this log names; see latchkey locks expired",
			slog.Int("omitted", r.omitted), slog.Int("unexamined", r.unexamined))
	}
	r.omitted, r.unexamined = 0, 0
}

package expiries

import (
	"cmp"
	"context"
	"log/slog"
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
	// A round examines up to roundKeys keys within roundTimeout.
	roundKeys    = 256
	roundTimeout = 5 * time.Second
	// commitPause precedes a round, so that the replica has committed the expiries.
	commitPause = 50 * time.Millisecond
	// After a round, the recorder pauses pauseFactor times as long, up to maxPause. A mass expiry thus leaves the CPU to clients.
	pauseFactor, maxPause = 4, 5 * time.Second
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

// Recorder turns a log's pending keys into records and log lines.
type Recorder struct {
	Log      *Log
	History  History
	Timeline lock.Timeline
	// Describe returns a queue entry with its details as of a time.
	Describe func(ctx context.Context, q *lock.Queue, e *lock.Standing, at time.Time) *latchkeyv1.Place
	Logger   *slog.Logger

	lines *rate.Limiter
	// omitted counts the expiries, and unexamined the keys, that have got no line since the last summary.
	omitted, unexamined int
}

// pastQueue is a lock's queue just before an expiry.
type pastQueue struct {
	*lock.Queue

	at time.Time
}

// Run records expiries until ctx ends.
func (r *Recorder) Run(ctx context.Context) {
	r.lines = rate.NewLimiter(linesPerSecond, lineBurst)
	summaries := time.NewTicker(summaryInterval)
	defer summaries.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-summaries.C:
			r.summarize(ctx)
		case <-r.Log.wake:
			keys, skipped := r.Log.take(roundKeys)
			r.unexamined += skipped
			timing.Sleep(ctx, commitPause)
			began := time.Now()
			r.round(ctx, keys)
			timing.Sleep(ctx, min(pauseFactor*time.Since(began), maxPause))
		}
	}
}

func (r *Recorder) round(ctx context.Context, keys []expiredKey) {
	ctx, cancel := context.WithTimeout(ctx, roundTimeout)
	defer cancel()
	queues := make(map[string]pastQueue)
	for _, k := range keys {
		if !k.leading {
			// A follower may be replaying its log or catching up.
			now := time.Now()
			age, known := r.Timeline.Age(k.rev, now)
			if !known {
				continue
			}
			k.at = now.Add(-max(age, now.Sub(k.at)))
		}
		if err := r.examine(ctx, k, queues); err != nil {
			r.Log.lost(k.at)
			if k.leading {
				r.unexamined++
			}
		}
	}
}

// examine records an expired key if it held a lock. Sharing queues saves a read for each waiter of a crashed fleet. It
// also omits the waiters that reach the head of the queue only for an instant.
func (r *Recorder) examine(ctx context.Context, k expiredKey, queues map[string]pastQueue) error {
	name, ref, err := r.History.EntryAt(ctx, k.key, k.rev-1)
	if name == "" {
		return err
	}
	q, ok := queues[name]
	if !ok || k.at.Sub(q.at) > sameCrash || q.Entry(ref) == nil {
		q.at = k.at
		if q.Queue, err = r.History.QueueAt(ctx, name, k.rev-1); err != nil {
			return err
		}
		queues[name] = q
	}
	holder := q.Entry(ref)
	if holder == nil || !holder.Holds {
		return nil
	}
	e := &latchkeyv1.Expiry{LockKey: strings.ToValidUTF8(name, "\uFFFD"), Holder: r.Describe(ctx, q.Queue, holder, k.at), Revision: k.rev}
	r.Log.add(record{expiry: e, at: k.at, size: proto.Size(e)})
	if k.leading {
		r.write(ctx, e)
	}
	return nil
}

// write logs an expiry. It omits the value that etcd's API wrote, which may be any data.
func (r *Recorder) write(ctx context.Context, e *latchkeyv1.Expiry) {
	if !r.lines.Allow() {
		r.omitted++
		return
	}
	h := e.GetHolder()
	attrs := []slog.Attr{
		slog.String("lock", bounded.Message(e.GetLockKey())),
		slog.String("holder", bounded.Message(cmp.Or(h.GetClientId(), h.GetHolderName(), string(h.GetKey())))),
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

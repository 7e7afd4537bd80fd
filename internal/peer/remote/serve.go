package remote

import (
	"context"
	"encoding/binary"
	"fmt"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/internal/contract/leader"
	"github.com/latchkey-db/latchkey/internal/format/commit"
	"github.com/latchkey-db/latchkey/internal/placement/shardmap"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/lock/deadlock"
	"github.com/latchkey-db/latchkey/shard"
	"github.com/latchkey-db/latchkey/system"
)

// Server answers the calls of other nodes for the shards of this one.
type Server struct {
	// System is this node's replica of the system shard; nil until there is one.
	System system.Leader
	// SystemLog is the Raft side of that replica; nil until there is one.
	SystemLog *raft.Replica
	// Shard, if not nil, returns this node's replica of a data shard, or nil.
	Shard func(id uint64) *shard.Data
	// Holder serves gateways without a replica; nil until the node has a router.
	Holder *HolderServer
	// Unfit, if not nil, reports that the node takes over no leadership: it is about to stop
	// or can't write.
	Unfit func() bool
	// Disk, if not nil, describes this node's disk. With compare set, the caller needs a recent fsync latency.
	Disk func(compare bool) (latency time.Duration, slow bool)
	// Fitness returns 0 if the node should not attract leaders. Any other value identifies one uninterrupted period of health.
	Fitness func() (epoch int64)
	// TakeOver, if not nil, takes a leader's request that this node campaign for its shard.
	TakeOver func(shardID uint64, from raft.Leader)
	// Missed, if not nil, reports whether this node misses another.
	Missed func(node uint64) bool
	// Waits tells what clients wait for here; nil until clients are served.
	Waits func(clients []string) []deadlock.Wait
	// Open, if not nil, reports whether this node coordinates a transaction.
	Open func(id commit.ID) bool
	// Report, if not nil, takes the report of another node.
	Report func(report []byte) error
	// LockMetrics, if not nil, takes a batch from the lock metrics of another node.
	LockMetrics func(batch []byte) error
	// Version, if not nil, serves member.Member.AskVersion.
	Version func(ctx context.Context, announce uint32) (supported uint32, hold bool, err error)
	// Poll, if not nil, is raft.Host.ServePolls for all shards.
	Poll func(polls []raft.Poll) map[uint64]raft.Standing
	// RollbackChecked, if not nil, is rollback.Guard.Checked.
	RollbackChecked func() bool
	// Usage, if not nil, is usage.Service.Serve.
	Usage func(ctx context.Context, request []byte) ([]byte, error)
	// Attest, if not nil, is keyring.Ring.Attest.
	Attest func(nonce []byte) []byte
	// Probe, if not nil, returns an encoded health.Probe of this node.
	Probe func(ctx context.Context) ([]byte, error)
	// Quotas, if not nil, serves a request to this node's enforcer of tenant quotas.
	Quotas func(ctx context.Context, request []byte) ([]byte, error)
	// Placement, if not nil, serves a request to this node's placement driver.
	Placement func(ctx context.Context, request []byte) ([]byte, error)
}

// Handle answers one call.
func (s *Server) Handle(ctx context.Context, request []byte) (answer []byte) {
	if len(request) == 0 {
		return failedAnswer(errMalformed)
	}
	r := reader{rest: request[1:]}
	serve := s.data
	switch {
	case request[0] == methodApplied:
		serve = s.applied
	case request[0] == methodMissed:
		serve = s.missed
	case request[0] == methodDisk:
		serve = s.disk
	case request[0] == methodFitness:
		serve = s.fitness
	case request[0] == methodTakeOver:
		serve = s.takeOver
	case request[0] == methodOpen:
		serve = s.open
	case request[0] == methodPromises:
		serve = s.promises
	case request[0] == methodHolder, request[0] == methodMetered, request[0] == methodPiece:
		serve = s.Holder.serve
	case request[0] == methodWaits:
		serve = s.waits
	case request[0] == methodReport:
		serve = s.report
	case request[0] == methodLockMetrics:
		serve = s.lockMetrics
	case request[0] == methodVersion:
		serve = s.version
	case request[0] == methodPoll:
		serve = s.poll
	case request[0] == methodChecked:
		serve = s.rollbackChecked
	case request[0] == methodAttest:
		serve = s.attest
	case request[0] == methodUsage:
		serve = s.usage
	case request[0] == methodProbe:
		serve = s.probe
	case request[0] == methodQuotas:
		serve = s.quotas
	case request[0] == methodPlacement:
		serve = s.placement
	case request[0] < firstDataMethod:
		serve = s.system
	}
	answer, err := serve(ctx, request[0], &r)
	if err != nil {
		return failedAnswer(err)
	}
	return answer
}

func (s *Server) shard(id uint64) *shard.Data {
	if s.Shard == nil {
		return nil
	}
	return s.Shard(id)
}

// Unhurried reports whether nobody waits for an answer to a request: what became of a command that was handed to the
// leader its origin hears from its own replica, unless it never applies.
func Unhurried(request, answer []byte) bool {
	return len(request) > 0 && (request[0] == methodForward || request[0] == methodForwardMany) && len(answer) == 1 && answer[0] == codeOK
}

// applied answers how far a replica here has applied, unless it must not take over.
func (s *Server) applied(ctx context.Context, _ byte, r *reader) ([]byte, error) {
	id := r.uvarint()
	if err := r.done(); err != nil {
		return nil, err
	}
	replica := s.SystemLog
	if d := s.shard(id); d != nil {
		replica = d.Replica()
	} else if id != shardmap.SystemShard {
		replica = nil
	}
	switch {
	case replica == nil:
		return nil, raft.ErrNotLeader
	case s.Unfit != nil && s.Unfit():
		return nil, raft.ErrStopped
	}
	return binary.AppendUvarint([]byte{codeOK}, replica.AppliedInTerm(ctx)), nil
}

// missed answers whether this node misses another.
func (s *Server) missed(_ context.Context, _ byte, r *reader) ([]byte, error) {
	node := r.uvarint()
	if err := r.done(); err != nil {
		return nil, err
	}
	if s.Missed == nil {
		return nil, raft.ErrStopped
	}
	return appendBool([]byte{codeOK}, s.Missed(node)), nil
}

// open answers whether this node coordinates a transaction.
func (s *Server) open(_ context.Context, _ byte, r *reader) ([]byte, error) {
	id, err := r.txn()
	switch {
	case err != nil:
		return nil, err
	case s.Open == nil:
		return nil, raft.ErrStopped
	}
	return appendBool([]byte{codeOK}, s.Open(id)), nil
}

// promises has shards that are led here promise all their keys, side by side. What takes
// more than twice as long as the first is left to be asked for by itself, so that it holds
// up no other.
func (s *Server) promises(ctx context.Context, _ byte, r *reader) ([]byte, error) {
	rev := r.varint()
	var wanted []*shard.Data
	for range r.count(1) {
		if d := s.shard(r.uvarint()); d != nil {
			wanted = append(wanted, d)
		}
	}
	if err := r.done(); err != nil {
		return nil, err
	}
	var asking sync.WaitGroup
	defer asking.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type promised struct {
		id, index uint64
		err       error
	}
	answers := make(chan promised, len(wanted))
	asking.Go(func() {
		shard.PromiseEach(ctx, rev, wanted, func(d *shard.Data, index uint64, err error) {
			answers <- promised{d.Replica().ShardID(), index, err}
		})
	})
	var rest []byte
	count := uint64(0)
	began := time.Now()
	late := time.NewTimer(forEver)
	defer late.Stop()
	for range wanted {
		select {
		case p := <-answers:
			if p.err != nil {
				continue
			}
			rest = binary.AppendUvarint(binary.AppendUvarint(rest, p.id), p.index)
			if count++; count == 1 {
				late.Reset(max(time.Since(began), promisesLate))
			}
			continue
		case <-late.C:
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
		break
	}
	return append(binary.AppendUvarint([]byte{codeOK}, count), rest...), nil
}

const (
	// promisesLate is how much later than the first others may be at least.
	promisesLate = 5 * time.Millisecond
	// forEver is longer than any call lasts.
	forEver = time.Hour
)

// data answers a call for a data shard. One that comes to a leader before it serves waits
// for that: the caller would only ask again.
func (s *Server) data(ctx context.Context, method byte, r *reader) ([]byte, error) {
	call, ok := dataCalls[method]
	if shared, found := leaderCalls[method]; found {
		ok, call = true, func(d *shard.Data, r *reader) func(context.Context, []byte) ([]byte, error) { return shared(d, r) }
	}
	if !ok {
		return nil, fmt.Errorf("%w: method %d", errMalformed, method)
	}
	d := s.shard(r.uvarint())
	if d == nil {
		return nil, raft.ErrNotLeader
	}
	run := call(d, r)
	if err := r.done(); err != nil {
		return nil, err
	}
	if method != methodFingerprint && method != methodSumFingerprint {
		if err := d.Replica().AwaitBegun(ctx); err != nil {
			return nil, err
		}
	}
	return run(ctx, []byte{codeOK})
}

// dataCalls read the arguments of each method and return what carries it out, which
// writes the result behind dst.
var dataCalls = map[byte]func(d *shard.Data, r *reader) func(ctx context.Context, dst []byte) ([]byte, error){
	methodForward: func(d *shard.Data, r *reader) func(context.Context, []byte) ([]byte, error) {
		sent, err := shard.CutSent(r.rest)
		r.rest = nil
		return func(ctx context.Context, dst []byte) ([]byte, error) {
			if err != nil {
				return nil, err
			}
			return dst, d.WriteForwarded(ctx, sent)
		}
	},
	methodForwardMany: serveForwardMany,
	methodRenewBatch:  serveRenewBatch,
	methodCommitBound: func(d *shard.Data, _ *reader) func(context.Context, []byte) ([]byte, error) {
		return indexed(d.CommitBound)
	},
	methodFingerprint: func(d *shard.Data, r *reader) func(context.Context, []byte) ([]byte, error) {
		return serveFingerprint(d.Fingerprint, r)
	},
	methodSumFingerprint: func(d *shard.Data, r *reader) func(context.Context, []byte) ([]byte, error) {
		return serveFingerprint(d.SumFingerprint, r)
	},
}

func serveFingerprint(
	hash func(ctx context.Context, rev, floor int64) (shard.Fingerprint, error), r *reader,
) func(context.Context, []byte) ([]byte, error) {
	rev, floor := r.varint(), r.varint()
	return func(ctx context.Context, dst []byte) ([]byte, error) {
		f, err := hash(ctx, rev, floor)
		dst = binary.AppendVarint(binary.AppendVarint(dst, f.Rev), f.Floor)
		return binary.AppendUvarint(dst, uint64(f.Sum)), err
	}
}

// leaderCalls are like dataCalls, for the methods that a holder also takes and forwards.
var leaderCalls = map[byte]func(d leader.Leader, r *reader) func(ctx context.Context, dst []byte) ([]byte, error){
	methodConfirm: func(d leader.Leader, _ *reader) func(context.Context, []byte) ([]byte, error) {
		return indexed(d.Confirm)
	},
	methodPromise: func(d leader.Leader, r *reader) func(context.Context, []byte) ([]byte, error) {
		rev, reads := r.varint(), r.spans()
		return indexed(func(ctx context.Context) (uint64, error) { return d.Promise(ctx, rev, reads) })
	},
	methodRaise: func(d leader.Leader, r *reader) func(context.Context, []byte) ([]byte, error) {
		f := shard.Fence{Epoch: r.uvarint(), Closed: r.bool()}
		return indexed(func(ctx context.Context) (uint64, error) { return d.Raise(ctx, f) })
	},
	methodSweepTo: func(d leader.Leader, r *reader) func(context.Context, []byte) ([]byte, error) {
		rev := r.varint()
		return func(ctx context.Context, dst []byte) ([]byte, error) { return dst, d.SweepTo(ctx, rev) }
	},
	methodRenew: func(d leader.Leader, r *reader) func(context.Context, []byte) ([]byte, error) {
		id, epoch := r.varint(), r.epoch()
		return func(ctx context.Context, dst []byte) ([]byte, error) {
			ttl, err := d.RenewAt(ctx, epoch, id)
			return binary.AppendVarint(dst, ttl), err
		}
	},
	methodRenewAhead: func(d leader.Leader, r *reader) func(context.Context, []byte) ([]byte, error) {
		id, epoch := r.varint(), r.epoch()
		return func(ctx context.Context, dst []byte) ([]byte, error) {
			a, err := d.RenewAheadAt(ctx, epoch, id)
			return binary.AppendUvarint(binary.AppendUvarint(binary.AppendVarint(dst, a.TTL), a.Term), a.Number), err
		}
	},
	methodTimeToLive: func(d leader.Leader, r *reader) func(context.Context, []byte) ([]byte, error) {
		id, attached, epoch := r.varint(), r.bool(), r.epoch()
		return func(ctx context.Context, dst []byte) ([]byte, error) {
			life, found, err := d.TimeToLiveAt(ctx, epoch, id, attached)
			if err != nil || !found {
				return dst, err
			}
			return appendLife(dst, &life), nil
		}
	},
	methodAwaitEnded: func(d leader.Leader, r *reader) func(context.Context, []byte) ([]byte, error) {
		id := r.varint()
		return func(ctx context.Context, dst []byte) ([]byte, error) { return dst, d.AwaitEnded(ctx, id) }
	},
	methodRegister: func(d leader.Leader, r *reader) func(context.Context, []byte) ([]byte, error) {
		id, shardID := r.varint(), r.uvarint()
		return indexed(func(ctx context.Context) (uint64, error) { return d.Register(ctx, id, shardID) })
	},
	methodFinish: func(d leader.Leader, r *reader) func(context.Context, []byte) ([]byte, error) {
		list, err := commit.DecodeFinishes(r.rest)
		r.rest = nil
		return func(ctx context.Context, dst []byte) ([]byte, error) {
			if err != nil {
				return nil, err
			}
			return dst, d.Finish(ctx, list)
		}
	},
	methodAbort: func(d leader.Leader, r *reader) func(context.Context, []byte) ([]byte, error) {
		return outcome(r, d.Abort)
	},
	methodSettled: func(d leader.Leader, r *reader) func(context.Context, []byte) ([]byte, error) {
		return outcome(r, d.Settled)
	},
	methodReleaseLeases: func(d leader.Leader, r *reader) func(context.Context, []byte) ([]byte, error) {
		refs := cutRefs(r)
		return func(ctx context.Context, dst []byte) ([]byte, error) {
			released, err := d.ReleaseLeases(ctx, refs)
			return appendRefs(dst, released), err
		}
	},
	methodDrop: func(d leader.Leader, r *reader) func(context.Context, []byte) ([]byte, error) {
		ended := cutRefs(r)
		return func(ctx context.Context, dst []byte) ([]byte, error) { return dst, d.Drop(ctx, ended) }
	},
}

// indexed writes a result of one unsigned number.
func indexed(fn func(context.Context) (uint64, error)) func(context.Context, []byte) ([]byte, error) {
	return func(ctx context.Context, dst []byte) ([]byte, error) {
		v, err := fn(ctx)
		return binary.AppendUvarint(dst, v), err
	}
}

// outcome writes what became of a transaction.
func outcome(
	r *reader, fn func(context.Context, commit.ID) (commit.Outcome, error),
) func(context.Context, []byte) ([]byte, error) {
	id, malformed := r.txn()
	return func(ctx context.Context, dst []byte) ([]byte, error) {
		if malformed != nil {
			return nil, malformed
		}
		out, err := fn(ctx, id)
		return binary.AppendVarint(dst, out.Rev), err
	}
}

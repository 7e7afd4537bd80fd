package leadership

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/diskspace"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/placement/internal/probation"
	"github.com/latchkey-db/latchkey/router/reports"
	"github.com/latchkey-db/latchkey/system"
)

const (
	// rounds is how often per election timeout the policy's loop runs.
	rounds = 8
	// reviewInterval is how often a healthy node looks for better leaders. It balances one shard each time.
	reviewInterval = time.Second
)

// Config describes the node that a Policy runs on.
type Config struct {
	Self uint64
	// System is this node's replica of the system shard. Data returns those of the data shards by ID.
	System  *raft.Replica
	Data    func() map[uint64]*raft.Replica
	Members Members
	// State returns the system shard's state, and Reported the node that last reported that it leads a shard, or 0.
	State    func() *system.State
	Reported func(shardID uint64) (node uint64)
	// Measure updates this node's health at the start of each round. It must not block. cpuWait is Sample.CPUWait.
	Measure func(ctx context.Context, cpuWait time.Duration)
	// Reschedule is runtime.Gosched.
	Reschedule func()
	// Health returns the health record of any member, and whether it is recent. It must not block.
	Health func(node uint64) (c reports.Condition, known bool)
	// FastQuorum is Detector.FastQuorum of the disk or the links.
	FastQuorum func(voters []uint64) []uint64
	// Applied asks another node for the applied index of its replica, and TakeOver asks it to campaign. Both have timeouts.
	Applied  func(ctx context.Context, node, shardID uint64) (uint64, error)
	TakeOver func(ctx context.Context, node, shardID uint64, from raft.Leader)
	// Release makes the system shard's leader return its unused revisions. resume is called after the transfer, even a failed one.
	Release func(ctx context.Context) (resume func())
	// Election is Raft's election timeout.
	Election time.Duration
	// Go runs a background task, for which the node waits when it stops. From then on, it returns false and does not run the task.
	Go  func(task func()) (started bool)
	Log *slog.Logger
}

// Policy moves this node's leaderships to better nodes. It is safe for concurrent use after Start.
type Policy struct {
	c    Config
	stop context.CancelFunc
	// reviewing has an element while a review runs. It protects stalled, the last shard that a review failed to move.
	reviewing chan struct{}
	stalled   uint64
	// sinceReview and evacuations, which is by shard ID, belong to the loop.
	sinceReview time.Duration
	evacuations map[uint64]probation.Probation

	// mu protects the fields below.
	mu sync.Mutex
	// histories is by node and led by shard ID. Both are cleared when the preference changes.
	preference string
	histories  map[uint64]*history
	led        map[uint64]ledBy
}

// NewPolicy returns a policy that moves leaders only on request until Start.
func NewPolicy(c Config) *Policy {
	return &Policy{
		c: c, stop: func() {}, reviewing: make(chan struct{}, 1),
		evacuations: make(map[uint64]probation.Probation), histories: make(map[uint64]*history),
	}
}

// Start runs the loop until ctx ends.
func (p *Policy) Start(ctx context.Context) {
	reviews, stop := context.WithCancel(ctx)
	p.stop = stop
	p.c.Go(func() {
		runRounds(ctx, p.c.Election, p.c.Reschedule, func(cpuWait time.Duration) {
			p.c.Measure(ctx, cpuWait)
			p.observe()
			own, _ := p.c.Health(p.c.Self)
			p.evacuate(ctx, own)
			p.review(reviews, own)
		})
	})
}

// Close ends the loop's transfers, and waits for the one in flight.
func (p *Policy) Close() {
	p.stop()
	p.reviewing <- struct{}{}
	<-p.reviewing
}

// evacuate asks fast voters to campaign for the shards of a slow leader. A transfer would pause each shard for several slow steps.
func (p *Policy) evacuate(ctx context.Context, own reports.Condition) {
	if !own.Slow() {
		clear(p.evacuations)
		return
	}
	terms := probation.Terms{First: p.c.Election, Max: 64 * p.c.Election}
	loads, _ := p.loads()
	for _, r := range p.replicas() {
		pause := p.evacuations[r.ShardID()]
		pause.Serve(terms, p.c.Election/rounds)
		from := raft.Leader{ReplicaID: r.ReplicaID(), Term: r.Serving()}
		if from.Term != 0 && pause.Over(terms) {
			if nodes := successors(p.view(r, loads), slowness); len(nodes) > 0 {
				node := nodes[pause.Failures()%len(nodes)]
				loads[node] += shardLoad
				p.c.Go(func() { p.c.TakeOver(ctx, node, r.ShardID(), from) })
				// Every attempt counts: if the leadership keeps returning, the other nodes cannot hold it.
				pause.Fail()
			}
		}
		p.evacuations[r.ShardID()] = pause
	}
}

// review starts the transfers that are due, in the background. A node that is short of space tries in every round.
func (p *Policy) review(ctx context.Context, own reports.Condition) {
	p.sinceReview += p.c.Election / rounds
	due := p.sinceReview >= reviewInterval
	if !due && own.Space == diskspace.Enough {
		return
	}
	select {
	case p.reviewing <- struct{}{}:
	default:
		return
	}
	p.sinceReview %= reviewInterval
	started := p.c.Go(func() {
		defer func() { <-p.reviewing }()
		p.transfer(ctx, improvement)
		if due {
			p.transfer(ctx, imbalance)
		}
	})
	if !started {
		<-p.reviewing
	}
}

// transfer offers shards to their best successors, one at a time. For an imbalance, it offers only one data shard.
func (p *Policy) transfer(ctx context.Context, why reason) {
	all := p.replicas()
	loads, electing := p.loads()
	// A node that fails the check is not asked again, because each call could time out.
	failed := make(map[uint64]bool)
	// The stalled shard comes last, so that it cannot keep the others from moving.
	first := 1 + slices.IndexFunc(all, func(r *raft.Replica) bool { return r.ShardID() == p.stalled })
	for _, r := range slices.Concat(all[first:], all[:first]) {
		if ctx.Err() != nil || r.Serving() == 0 || why == imbalance && (electing || r == p.c.System) {
			continue
		}
		for _, node := range successors(p.view(r, loads), why) {
			if failed[node] {
				continue
			}
			if !p.caughtUp(ctx, node, r) {
				failed[node], p.stalled = true, r.ShardID()
				continue
			}
			if !p.offer(ctx, r, node) {
				p.stalled = r.ShardID()
				return
			}
			if why == imbalance {
				return
			}
			loads, electing = p.loads()
			break
		}
	}
}

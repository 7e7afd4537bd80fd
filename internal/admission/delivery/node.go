package delivery

import (
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/base/timing"
)

const (
	// stallTick is the time between two checks for stalled streams, which run only while a stream waits for memory.
	stallTick = 500 * time.Millisecond
	// A stream is stalled if one send has lasted for stallTicks in which its connection wrote less than minProgress
	// bytes each, or for maxSendTicks in any case.
	stallTicks   = 2
	maxSendTicks = 60
	minProgress  = 16 << 10
	// watcherBytes is the memory of an idle watcher without its keys.
	watcherBytes = 1 << 10
)

// Node has the accounts of all streams of a node. It is safe for concurrent use.
type Node struct {
	// events has the bytes of large batches and messages, history the running steps, and watchers the watchers.
	events, history, watchers *budget.Budget
	// large has the steps that are reading a revision above largeBytes, whether they run or wait.
	large *budget.Budget
	// queued is the memory of queued events, and maxQueued its limit. A budget's mutex would slow down apply.
	queued    atomic.Int64
	maxQueued int64
	// clients is len(accounts).
	clients atomic.Int64

	// mu protects the fields below.
	mu      sync.Mutex
	streams map[*Stream]struct{}
	// accounts counts the streams of each user, or else connection.
	accounts map[budget.Client]*atomic.Int64
	// waiting counts the calls that wait for the events budget. checking is set while checkStalls is scheduled.
	waiting  int
	checking bool
}

// NewNode adds the budgets for watches to a node's set, which must come from budget.NewSet.
func NewNode(set *budget.Set) *Node {
	n := &Node{
		events: set.Events, maxQueued: set.Limits.Events / 2,
		history:  set.Add(budget.Config{Name: "history", Limit: set.Limits.CPU, Queue: math.MaxInt}),
		large:    set.Add(budget.Config{Name: "large_revisions", Limit: set.Limits.CPU, Queue: math.MaxInt}),
		watchers: set.Add(budget.Config{Name: "watchers", Limit: set.Limits.Watchers}),
		streams:  make(map[*Stream]struct{}), accounts: make(map[budget.Client]*atomic.Int64),
	}
	set.Report(n.queueUsage)
	return n
}

// AddWatcher admits a watcher whose keys have a total length, or fails at once. Long keys count as further watchers.
func (n *Node) AddWatcher(ctx context.Context, keyBytes int) (budget.Grant, error) {
	return n.watchers.Acquire(ctx, int64(1+2*keyBytes/watcherBytes))
}

func (n *Node) queueUsage() budget.Usage {
	var clients []budget.ClientUsage
	n.mu.Lock()
	for s := range n.streams {
		if held := s.queued.Load(); held > 0 {
			clients = append(clients, budget.ClientUsage{Client: budget.ClientOf(s.life.Context()), Held: held})
		}
	}
	n.mu.Unlock()
	return budget.Usage{Name: "event_queues", Limit: n.maxQueued, Used: n.queued.Load(), Heaviest: budget.Heaviest(clients)}
}

func (n *Node) add(s *Stream) {
	n.mu.Lock()
	defer n.mu.Unlock()
	account := budget.ClientOf(s.life.Context()).Account()
	if n.accounts[account] == nil {
		n.accounts[account] = new(atomic.Int64)
		n.clients.Add(1)
	}
	n.streams[s], s.siblings = struct{}{}, n.accounts[account]
	s.siblings.Add(1)
}

func (n *Node) remove(s *Stream) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.streams, s)
	if s.siblings.Add(-1) == 0 {
		delete(n.accounts, budget.ClientOf(s.life.Context()).Account())
		n.clients.Add(-1)
	}
}

// acquire waits for bytes of the events budget. It fails only if ctx ends.
func (n *Node) acquire(ctx context.Context, bytes int64) (budget.Grant, error) {
	if g, ok := n.events.TryAcquire(ctx, bytes); ok {
		return g, nil
	}
	n.addWaiting(1)
	defer n.addWaiting(-1)
	for {
		if g, err := n.events.Acquire(ctx, bytes); err == nil {
			return g, nil
		}
		if !timing.Sleep(ctx, stallTick) { // the budget's queue is full
			return budget.Grant{}, context.Cause(ctx)
		}
	}
}

func (n *Node) addWaiting(delta int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.waiting += delta
	if n.waiting > 0 && !n.checking {
		n.checking = true
		time.AfterFunc(stallTick, n.checkStalls)
	}
}

// checkStalls drops the connections of stalled streams that hold part of the events budget. Nothing else frees a
// message that the transport has accepted.
func (n *Node) checkStalls() {
	var stalled []Conn
	n.mu.Lock()
	n.checking = n.waiting > 0
	if n.checking {
		for s := range n.streams {
			if s.conn != nil && s.holdsMemory() && s.stall.check(s.sends.Load(), s.conn.Written(), s.conn.Encoding()) {
				stalled = append(stalled, s.conn)
			}
		}
		time.AfterFunc(stallTick, n.checkStalls)
	}
	n.mu.Unlock()
	for _, c := range stalled {
		c.Drop()
	}
}

// stall is what the checks have seen of a stream. The node's mutex protects it.
type stall struct {
	sends, written int64
	// ticks counts the checks during the present send, and idle the latest of them without progress.
	ticks, idle int
}

// check takes the stream's counters and reports whether it is stalled.
func (s *stall) check(sends, written int64, encoding bool) bool {
	if sends != s.sends || sends%2 == 0 {
		*s = stall{sends: sends, written: written}
		return false
	}
	s.idle++
	if encoding || written-s.written >= minProgress {
		s.idle = 0
	}
	s.ticks, s.written = s.ticks+1, written
	return s.idle >= stallTicks || s.ticks >= maxSendTicks
}

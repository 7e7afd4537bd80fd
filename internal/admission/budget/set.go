package budget

import (
	"cmp"
	"math"
	"runtime"
	"slices"
	"sync"
)

const (
	// defaultMemory stands in for an unknown memory limit.
	defaultMemory = 4 << 30
	// memoryPerCore is the most memory per core from which the budgets for work in flight follow. All admitted work
	// competes for the cores, so further memory would only make every call wait longer.
	memoryPerCore = 512 << 20
	// memoryPerCall is the part of the memory limit that allows one call in flight.
	memoryPerCall = 128 << 10
	// memoryPerWatcher is the part that allows one watch.
	memoryPerWatcher = 4 << 10
	// memoryPerStream allows one stream, one lock waiter and one connection.
	memoryPerStream = 64 << 10
	// defaultWrites lets three gateways fit into a leader's queue and its batches in flight.
	defaultWrites = 2048
	// keepalivesPerCore keeps the run queue short when all keepalive workers are busy.
	keepalivesPerCore = 1024
	// minMemory is the lowest memory limit from which defaults follow.
	minMemory = 64 << 20
	// reservedFiles is the most files that client connections leave to storage and peers.
	reservedFiles = 2048
)

// Limits are the sizes of a node's budgets. A zero field gets a default that follows from Memory and the cores.
type Limits struct {
	// Memory is the node's memory limit in bytes.
	Memory int64
	// Files is the limit of open files.
	Files int64
	// Cores is the number of threads that run Go code at once.
	Cores int64
	// Requests, Responses and Events are in bytes.
	Requests, Responses, Events int64
	// LargestResponse is the memory that one response may take, in bytes. It does not depend on the cores.
	LargestResponse int64
	// CPU is the number of CPU-heavy tasks that run at once.
	CPU int64
	// Calls is the number of calls in flight.
	Calls int64
	// Watchers is the number of watches.
	Watchers int64
	// Streams is the number of open streams, and also that of calls that wait for a lock.
	Streams int64
	// Connections is the number of client connections.
	Connections int64
	// Writes is the number of writes in flight to each shard.
	Writes int64
	// Keepalives is the number of keepalives that are served at once.
	Keepalives int64
}

func (l Limits) withDefaults() Limits {
	l.Memory = max(cmp.Or(l.Memory, defaultMemory), minMemory)
	l.Files = cmp.Or(l.Files, math.MaxInt32)
	l.Cores = cmp.Or(l.Cores, int64(runtime.GOMAXPROCS(0)))
	working := min(l.Memory, max(l.Cores, 2)*memoryPerCore)
	l.Requests = cmp.Or(l.Requests, working/32)
	// A response that has the budget to itself may exceed it, by default up to the heap's 80% of the memory limit.
	l.LargestResponse = cmp.Or(l.LargestResponse, 16*cmp.Or(l.Responses, l.Memory/4)/5)
	l.Responses = cmp.Or(l.Responses, working/4)
	l.Events = cmp.Or(l.Events, working/8)
	l.CPU = cmp.Or(l.CPU, max(1, l.Cores*3/4))
	l.Calls = cmp.Or(l.Calls, working/memoryPerCall)
	l.Watchers = cmp.Or(l.Watchers, l.Memory/memoryPerWatcher)
	l.Streams = cmp.Or(l.Streams, l.Memory/memoryPerStream)
	l.Connections = cmp.Or(l.Connections, min(l.Files-min(l.Files/4, reservedFiles), l.Memory/memoryPerStream))
	l.Writes = cmp.Or(l.Writes, defaultWrites)
	l.Keepalives = cmp.Or(l.Keepalives, keepalivesPerCore*l.Cores)
	return l
}

// Set holds the budgets of a node. The zero Set limits nothing.
type Set struct {
	// Limits has the defaults filled in.
	Limits Limits
	// The budgets that Limits describes.
	Requests, Responses, Events, CPU, Calls, Streams *Budget
	// SmallResponses keeps small responses from waiting for large ones. PeerResponses is for responses to gateways.
	SmallResponses, PeerResponses *Budget
	// LockReads is for large reads that the lock service makes for itself, and LockQueues for the queues that it keeps.
	LockReads, LockQueues *Budget
	// Waiters is for calls that wait for a lock, and Leaderless for calls that need a shard without a leader.
	Waiters, Leaderless *Budget
	// Hashes is for hashes of the store. They take long and may wait for a shard, so they must not hold CPU.
	Hashes     *Budget
	Writes     *Sharded
	Keepalives *Keepalives

	mu      sync.Mutex
	sources []func() Usage
}

// NewSet returns the budgets of a node.
func NewSet(given Limits) *Set {
	l := given.withDefaults()
	s, queue := &Set{Limits: l}, int(l.Memory/memoryPerCall)
	// A queued request already has up to 64 KiB in memory, so that queue is shorter.
	s.Requests = s.Add(Config{Name: "requests", Limit: l.Requests, Queue: queue / 4})
	s.Responses = s.Add(Config{Name: "responses", Limit: l.Responses, Queue: queue})
	s.SmallResponses = s.Add(Config{Name: "small_responses", Limit: max(1, l.Responses/8), Queue: queue})
	s.PeerResponses = s.Add(Config{Name: "peer_responses", Limit: max(1, l.Responses/2), Urgent: max(1, l.Responses/8), Queue: queue})
	// The calls in flight bound this queue. A refusal could cost a waiter its place.
	s.LockReads = s.Add(Config{Name: "lock_reads", Limit: max(1, l.Responses/4), Urgent: max(1, l.Responses/8), Queue: math.MaxInt})
	s.LockQueues = s.Add(Config{Name: "lock_queues", Limit: l.Memory / 8, Urgent: l.Memory / 16})
	s.Events = s.Add(Config{Name: "events", Limit: l.Events, Queue: queue})
	s.CPU = s.Add(Config{Name: "cpu", Limit: l.CPU, Urgent: max(1, l.CPU/3), Queue: queue})
	s.Hashes = s.Add(Config{Name: "store_hashes", Limit: l.CPU, Queue: queue / 4})
	s.Calls = s.Add(Config{Name: "calls", Limit: l.Calls, Urgent: max(1, l.Calls/4), Queue: 2 * queue})
	// These are held for an unknown time, so waiting for them would be pointless.
	s.Streams = s.Add(Config{Name: "streams", Limit: l.Streams, Urgent: max(1, l.Streams/2)})
	s.Waiters = s.Add(Config{Name: "lock_waiters", Limit: l.Streams})
	leaderless := cmp.Or(given.Calls, l.Memory/memoryPerCall)
	s.Leaderless = s.Add(Config{Name: "leaderless_calls", Limit: leaderless, Urgent: max(1, leaderless/4)})
	s.Writes = &Sharded{config: Config{Name: "writes", Limit: l.Writes, Urgent: l.Writes, Queue: 4 * queue}}
	s.Keepalives = NewKeepalives(int(l.Keepalives))
	s.Report(s.Writes.Usage)
	s.Report(s.Keepalives.Usage)
	return s
}

// Add creates a budget that Snapshot reports.
func (s *Set) Add(c Config) *Budget {
	b := New(c)
	s.Report(b.Usage)
	return b
}

// Report makes Snapshot include a resource that is not limited by a Budget. Names must be unique.
func (s *Set) Report(usage func() Usage) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sources = append(s.sources, usage)
}

// Snapshot returns the usage of every budget.
func (s *Set) Snapshot() []Usage {
	s.mu.Lock()
	sources := slices.Clone(s.sources)
	s.mu.Unlock()
	all := make([]Usage, len(sources))
	for i, usage := range sources {
		all[i] = usage()
	}
	return all
}

package budget

import (
	"cmp"
	"runtime"
	"slices"
	"sync"
)

const (
	// defaultMemory stands in for an unknown memory limit.
	defaultMemory = 4 << 30
	// memoryPerCall is the part of the memory limit that allows one call in flight.
	memoryPerCall = 64 << 10
	// memoryPerWatcher is the part that allows one watch.
	memoryPerWatcher = 4 << 10
)

// Limits are the sizes of a node's budgets. A zero field gets a default that follows from Memory and the cores.
type Limits struct {
	// Memory is the node's memory limit in bytes.
	Memory int64
	// Requests, Responses and Events are in bytes.
	Requests, Responses, Events int64
	// CPU is the number of CPU-heavy tasks that run at once.
	CPU int64
	// Calls is the number of calls in flight.
	Calls int64
	// Watchers is the number of watches.
	Watchers int64
}

func (l Limits) withDefaults() Limits {
	l.Memory = cmp.Or(l.Memory, defaultMemory)
	l.Requests = cmp.Or(l.Requests, l.Memory/16)
	l.Responses = cmp.Or(l.Responses, l.Memory/4)
	l.Events = cmp.Or(l.Events, l.Memory/8)
	l.CPU = cmp.Or(l.CPU, int64(runtime.GOMAXPROCS(0)+1)/2)
	l.Calls = cmp.Or(l.Calls, l.Memory/memoryPerCall)
	l.Watchers = cmp.Or(l.Watchers, l.Memory/memoryPerWatcher)
	return l
}

// Set holds the budgets of a node. The zero Set limits nothing.
type Set struct {
	// Limits has the defaults filled in.
	Limits Limits
	// The budgets that Limits describes.
	Requests, Responses, Events, CPU, Calls *Budget

	mu      sync.Mutex
	sources []func() Usage
}

// NewSet returns the budgets of a node.
func NewSet(l Limits) *Set {
	l = l.withDefaults()
	s, queue := &Set{Limits: l}, int(l.Calls)
	s.Requests = s.Add(Config{Name: "requests", Limit: l.Requests, Urgent: l.Requests / 4, Queue: queue})
	s.Responses = s.Add(Config{Name: "responses", Limit: l.Responses, Urgent: l.Responses / 16, Queue: queue})
	s.Events = s.Add(Config{Name: "events", Limit: l.Events, Queue: queue})
	s.CPU = s.Add(Config{Name: "cpu", Limit: l.CPU, Urgent: 1, Queue: queue})
	s.Calls = s.Add(Config{Name: "calls", Limit: l.Calls, Urgent: l.Calls / 4, Queue: queue})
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

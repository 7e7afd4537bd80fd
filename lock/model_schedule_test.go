package lock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
)

// schedule is one execution of a scenario. Two real Services share a memory, and each of their store calls
// blocks until the scheduler picks it.
type schedule struct {
	m      *memory
	nodes  [2]*Service
	actors []*actor
	// faults is the number of faults that may still be injected, and failed is set once a write has failed.
	faults int
	failed bool
	// unfinished is set while the nodes may have cleanups to run in the background.
	unfinished bool
	// trace has all steps, and changes those that changed a key.
	trace, changes []string
	// minimum is the token of a grant that has reported a minimum hold.
	minimum atomic.Int64

	mu sync.Mutex
	// Unless gated is set, store calls run at once.
	gated   bool
	pending []*storeCall
	// grants have been returned to a client, and released has the holds whose release has been sent.
	grants   []modelGrant
	released map[modelGrant]bool
	// regranted is set if a duplicate was granted after its request's release, which may leave a hold.
	regranted bool
	// proclaimed, if set, is the value that the leader must have.
	proclaimed string
	violation  string
}

// modelGrant identifies a hold.
type modelGrant struct {
	name, client, request string
	token                 int64
}

// actor is a sequence of calls at one node.
type actor struct {
	name   string
	hangUp context.CancelFunc
	// impatient is set until the actor's short wait has been timed out.
	impatient, hungUp, done bool
	// abandoned is set if the client has stopped waiting for the actor, whose hang-up is then no fault.
	abandoned bool
	// seen has the actor's steps and what each observed. They are numbered by calls, the count of its
	// store calls so far. This set determines the actor's state.
	seen  []string
	calls int
}

type actorKey struct{}

// storeCall is a blocked call of the store. A delayed one has already failed for its caller.
type storeCall struct {
	actor   *actor
	label   string
	apply   func()
	resume  chan error
	delayed bool
	// number counts the calls of an actor. It is 0 until the scheduler has seen the call.
	number int
	// observed summarizes the response.
	observed string
}

func (c *storeCall) writes() bool { return strings.HasPrefix(c.label, "write") }

var errUnknownOutcome = errors.New("injected timeout")

// scheduled runs fn when the scheduler says so. A write whose context ends stays pending, as in Raft.
func scheduled[R any](ctx context.Context, m *memory, label string, fn func() (*R, error)) (*R, error) {
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	var resp *R
	var err error
	a, _ := ctx.Value(actorKey{}).(*actor)
	c := &storeCall{actor: a, label: label, resume: make(chan error, 1)}
	c.apply = func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		rev := m.rev
		resp, err = fn()
		switch resp := any(resp).(type) {
		case *pb.RangeResponse:
			for _, kv := range resp.Kvs {
				c.observed += fmt.Sprint(kv.ModRevision, " ")
			}
		case *pb.LeaseKeepAliveResponse:
			c.observed = fmt.Sprint(resp.TTL)
		default:
			c.observed = fmt.Sprint(rev, m.rev, err)
		}
	}
	s := m.run
	s.mu.Lock()
	if !s.gated || a == nil {
		s.mu.Unlock()
		c.apply()
		return resp, err
	}
	s.pending = append(s.pending, c)
	s.mu.Unlock()
	select {
	case injected := <-c.resume:
		if injected != nil {
			return nil, injected
		}
		return resp, err
	case <-ctx.Done():
		s.mu.Lock() // a timer may have ended ctx, which orders nothing
		c.delayed = true
		s.mu.Unlock()
		if !c.writes() {
			s.remove(c)
		}
		return nil, ctx.Err()
	}
}

func (s *schedule) remove(c *storeCall) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.pending = slices.DeleteFunc(s.pending, func(other *storeCall) bool { return other == c })
}

// spawn starts an actor, and ends the scenario's setup.
func (s *schedule) spawn(name string, calls func(ctx context.Context)) *actor {
	a := &actor{name: name}
	var ctx context.Context
	ctx, a.hangUp = context.WithCancel(context.WithValue(context.Background(), actorKey{}, a))
	s.actors, s.gated = append(s.actors, a), true
	go func() {
		calls(ctx)
		a.done = true
	}()
	synctest.Wait()
	return a
}

// step is something that can happen next.
type step struct {
	actor *actor
	label string
	do    func()
}

// steps lists what can happen next, in a reproducible order.
func (s *schedule) steps() (all []step) {
	s.mu.Lock()
	defer s.mu.Unlock()
	slices.SortStableFunc(s.pending, func(a, b *storeCall) int {
		return cmp.Or(strings.Compare(a.actor.name, b.actor.name), strings.Compare(a.label, b.label))
	})
	for _, c := range s.pending {
		if c.number == 0 {
			c.actor.calls++
			c.number = c.actor.calls
		}
		label := fmt.Sprint(c.label, " #", c.number)
		if c.delayed {
			label += " (delayed)"
		}
		all = append(all, step{c.actor, label, func() {
			s.remove(c)
			c.apply()
			if !c.delayed {
				c.actor.seen = append(c.actor.seen, label+" = "+c.observed)
			}
			c.resume <- nil
		}})
		if s.faults > 0 && c.writes() && !c.delayed {
			// The write applies at any later step, so this covers applied-but-failed and lost writes too.
			all = append(all, step{c.actor, label + " fails", func() {
				s.faults, s.failed, c.delayed = s.faults-1, true, true
				c.resume <- errUnknownOutcome
			}})
		}
		if s.faults > 0 && c.label != "send" && !c.delayed {
			all = append(all, step{c.actor, label + " is refused", func() {
				s.faults, s.unfinished = s.faults-1, true
				s.remove(c)
				c.resume <- budget.ErrExhausted
			}})
		}
	}
	for _, a := range s.actors {
		if a.done || a.hungUp {
			continue
		}
		if s.faults > 0 || a.abandoned {
			all = append(all, step{a, fmt.Sprint("hangs up after #", a.calls), func() {
				if a.hungUp = true; !a.abandoned {
					s.faults--
				}
				a.hangUp()
			}})
		}
		if a.impatient && !slices.ContainsFunc(s.pending, func(c *storeCall) bool { return c.actor == a }) {
			all = append(all, step{a, "times out", func() {
				a.impatient = false
				time.Sleep(shortWait)
			}})
		}
	}
	if s.unfinished && len(s.pending) == 0 {
		all = append(all, step{s.actors[0], "sees time pass", func() {
			s.unfinished = false
			time.Sleep(parkTime + cancelPause)
		}})
	}
	return all
}

func (s *schedule) take(next step) {
	rev, label := s.m.revision(), next.actor.name+": "+next.label
	next.actor.seen = append(next.actor.seen, next.label)
	s.trace = append(s.trace, label)
	next.do()
	synctest.Wait()
	if s.m.revision() != rev {
		s.changes = append(s.changes, label)
	}
}

// drain runs all pending calls without faults, as part of a scenario's setup.
func (s *schedule) drain() {
	for len(s.pending) > 0 {
		s.take(s.steps()[0])
	}
}

// state is the same for executions that differ only in the order of independent steps.
func (s *schedule) state(seed maphash.Seed) uint64 {
	text := strings.Join(s.changes, ",")
	for _, a := range s.actors {
		text += ";" + strings.Join(slices.Sorted(slices.Values(a.seen)), ",")
	}
	return maphash.String(seed, text)
}

// end lets all goroutines finish.
func (s *schedule) end() {
	s.gated = false
	for _, a := range s.actors {
		a.hangUp()
	}
	synctest.Wait()
	for _, c := range s.pending {
		c.resume <- errUnknownOutcome
	}
	synctest.Wait()
	for _, node := range s.nodes {
		node.Close()
	}
}

// explore runs a scenario under every schedule with up to so many faults, and returns the number of states.
func explore(t *testing.T, store func(*memory) Keyspace, scenario func(*schedule), faults int) int {
	t.Helper()
	seed, visited := maphash.MakeSeed(), map[uint64]bool{}
	for todo := [][]int{nil}; len(todo) > 0 && !t.Failed(); {
		path := todo[len(todo)-1]
		todo = todo[:len(todo)-1]
		synctest.Test(t, func(t *testing.T) {
			s := &schedule{faults: faults, released: map[modelGrant]bool{}}
			s.m = newMemory(s)
			for i := range s.nodes {
				s.nodes[i] = New(Config{Keyspace: store(s.m), Now: time.Now, Local: func([]byte) bool { return i == 0 }})
			}
			defer s.end()
			scenario(s)
			for _, choice := range path {
				s.take(s.steps()[choice])
			}
			for {
				steps, state := s.steps(), s.state(seed)
				if violation := s.check(len(steps) == 0); violation != "" {
					t.Fatalf("%s after\n%s", violation, strings.Join(s.trace, "\n"))
				}
				if visited[state] || len(steps) == 0 {
					return
				}
				visited[state] = true
				for choice := 1; choice < len(steps); choice++ {
					todo = append(todo, append(slices.Clone(path), choice))
				}
				path = append(path, 0)
				s.take(steps[0])
			}
		})
	}
	return len(visited)
}

package relay

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/internal/peer"
)

const election = time.Second

// world is a network of direct links in fake time.
type world struct {
	ctx context.Context
	wg  sync.WaitGroup

	mu    sync.Mutex
	nodes map[uint64]*Network
	ends  map[uint64]handler
	// delay is by direction. A call that takes five election timeouts is lost, but its request may still arrive.
	delay map[[2]uint64]time.Duration
	// runs counts how often each request has run.
	runs map[string]int
	// stranger has a credential that nobody shares.
	stranger atomic.Uint64
}

const cut = time.Hour

func newWorld(t *testing.T, size uint64) *world {
	t.Helper()
	w := &world{
		ctx: t.Context(), nodes: make(map[uint64]*Network), ends: make(map[uint64]handler),
		delay: make(map[[2]uint64]time.Duration), runs: make(map[string]int),
	}
	t.Cleanup(func() {
		for _, n := range w.nodes {
			n.Close()
		}
		w.wg.Wait()
	})
	for id := range size {
		w.start(id+1, size)
	}
	time.Sleep(election)
	return w
}

// start starts or restarts a node.
func (w *world) start(id, size uint64) {
	if old := w.nodes[id]; old != nil {
		old.Close()
	}
	n := New(end{w: w, id: id}, Config{Self: id, Election: election, Log: slog.New(slog.DiscardHandler), Credential: func(node uint64) uint64 {
		if id == w.stranger.Load() {
			return 99
		}
		return id * node
	}})
	n.Handle(w.echo)
	for other := range size {
		n.Reach(other + 1)
	}
	w.nodes[id] = n
}

func (w *world) echo(_ context.Context, from uint64, request []byte) []byte {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.runs[string(request)]++
	return fmt.Appendf(nil, "%d:%s", from, request)
}

func (w *world) ran(request string) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.runs[request]
}

func (w *world) set(from, to uint64, delay time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.delay[[2]uint64{from, to}] = delay
}

// travel waits for a link's delay and returns the handler at its end, or nil if the test is over.
func (w *world) travel(from, to uint64) handler {
	w.mu.Lock()
	delay := w.delay[[2]uint64{from, to}]
	w.mu.Unlock()
	select {
	case <-time.After(delay + time.Millisecond):
	case <-w.ctx.Done():
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.ends[to]
}

// end is a node's direct links. Its wires deliver nothing.
type end struct {
	peer.Network
	w  *world
	id uint64
}

func (end) Reach(uint64)                  {}
func (end) Close()                        {}
func (end) HostWire(string) peer.HostWire { return silentWire{} }

func (e end) Handle(h handler) {
	e.w.mu.Lock()
	defer e.w.mu.Unlock()
	e.w.ends[e.id] = h
}

func (e end) Call(ctx context.Context, node uint64, request []byte) ([]byte, error) {
	answer := make(chan []byte, 1)
	e.w.wg.Go(func() {
		if h := e.w.travel(e.id, node); h != nil {
			b := h(e.w.ctx, e.id, request)
			e.w.travel(node, e.id)
			answer <- b
		}
	})
	select {
	case b := <-answer:
		return b, nil
	case <-time.After(5 * election):
		return nil, peer.ErrLost
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// silentWire blocks every write, as a full socket does.
type silentWire struct{ peer.HostWire }

func (silentWire) Listen(func(uint64, []byte), func(uint64, []byte) bool) {}

func (silentWire) Connect(ctx context.Context, _ uint64) (peer.Sender, error) {
	return senderFunc(func([]byte) error {
		<-ctx.Done()
		return ctx.Err()
	}), nil
}

//go:build integration && clients

package contract

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

// work counts dials, streams and calls. The key of a call is its method in lower case.
type work map[string]int

const (
	dialWork   = "(dial)"
	streamWork = "(stream)"
	loginWork  = "authenticate"
)

func (w work) total() (n int) {
	for _, count := range w {
		n += count
	}
	return n
}

func (w work) String() string {
	return fmt.Sprintf("%d/%d/%d calls/streams/dials with %d logins %v",
		w.total()-w[streamWork]-w[dialWork], w[streamWork], w[dialWork], w[loginWork], map[string]int(w))
}

// meter is a proxy for all nodes that counts the work of its clients. Its faults affect only them.
//
// After setCost it models one FIFO server. A call or a new stream reaches its node when all earlier work has been
// served. A dial delays the work after it. An abandoned request keeps its cost, and is then dropped. Responses,
// heartbeats and HTTP/2 control frames bypass the queue.
type meter struct {
	// wires has one element per node.
	wires []*wire

	mu   sync.Mutex // protects the fields below
	work work
	// load is the total work per node.
	load []int
	// cost is the service time of one unit of work.
	cost time.Duration
	// idleAt is when the queue will be empty.
	idleAt time.Time
}

// connectMeter creates an endpoint per node: worker -> wire -> meter -> node.
func (e *env) connectMeter() *meter {
	m := &meter{work: work{}, load: make([]int, len(e.nodes))}
	plain, h2 := &http.Transport{MaxIdleConnsPerHost: 64}, &http.Transport{Protocols: new(http.Protocols)}
	h2.Protocols.SetUnencryptedHTTP2(true)
	e.Cleanup(plain.CloseIdleConnections)
	e.Cleanup(h2.CloseIdleConnections)
	for i, node := range e.nodes {
		addr := serveHTTP(e.T, func(w http.ResponseWriter, req *http.Request) {
			c := &call{Request: req}
			if sleepUntil(req.Context(), m.admit(i, c)) {
				c.proxyTo(node.Client, plain, h2).ServeHTTP(w, req)
			}
		})
		w := newWire(e.T, addr, func() { m.charge(i, dialWork) })
		m.wires, e.endpoints = append(m.wires, w), append(e.endpoints, w.addr)
	}
	return m
}

// admit charges for a request and its future messages, and returns when the request is due.
func (m *meter) admit(node int, c *call) time.Time {
	if c.grpc() && c.is("leasekeepalive", "watch", lockStreamMethod) {
		due, from := m.charge(node, streamWork), c.Body
		body, to := io.Pipe()
		c.Body = body
		context.AfterFunc(c.Context(), func() { body.Close() })
		go m.forwardStream(node, c, to, from)
		return due
	}
	body, _ := io.ReadAll(c.Body) // only then does the server notice a disconnect
	c.Body = io.NopCloser(bytes.NewReader(body))
	if c.is("watch") {
		return m.charge(node, streamWork)
	}
	return m.charge(node, strings.ToLower(path.Base(c.URL.Path)))
}

// forwardStream splits batches, so that each call reaches the node when it is due.
func (m *meter) forwardStream(node int, stream *call, to io.WriteCloser, from io.Reader) {
	var steps pipeline
	send := func(due time.Time, frame []byte) {
		steps.add(stream.Context(), due, func() {
			if stream.Context().Err() == nil {
				to.Write(frame)
			}
		})
	}
	for frame := readFrame(from); frame != nil; frame = readFrame(from) {
		batch := new(latchkeyv1.CallBatch)
		if !stream.is(lockStreamMethod) || proto.Unmarshal(frame[5:], batch) != nil {
			send(m.charge(node, strings.ToLower(path.Base(stream.URL.Path))), frame)
			continue
		}
		calls := batch.GetCalls()
		for _, c := range calls {
			r := c.ProtoReflect()
			method := r.WhichOneof(r.Descriptor().Oneofs().ByName("request")).Name()
			send(m.charge(node, string(method)), frameOf(&latchkeyv1.CallBatch{Calls: []*latchkeyv1.Call{c}, Token: batch.GetToken()}))
		}
		if batch.Calls = nil; len(calls) == 0 || proto.Size(batch) > 0 {
			send(time.Now(), frameOf(batch))
		}
	}
	steps.add(stream.Context(), time.Now(), func() { to.Close() })
}

// charge counts one unit of work, and returns when it is due.
func (m *meter) charge(node int, kind string) time.Time {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.work[kind]++
	m.load[node]++
	m.occupyLocked(m.cost)
	return m.idleAt
}

func (m *meter) occupyLocked(d time.Duration) {
	m.idleAt = time.Now().Add(max(0, time.Until(m.idleAt)) + d)
}

// take returns the work since its previous call.
func (m *meter) take() work {
	m.mu.Lock()
	defer m.mu.Unlock()
	taken := m.work
	m.work = work{}
	return taken
}

// typical returns the least busy wire that has carried a quarter of the work or more. Clients choose nodes at
// random, so the share of the busiest one varies too much.
func (m *meter) typical() *wire {
	m.mu.Lock()
	defer m.mu.Unlock()
	total := 0
	for _, n := range m.load {
		total += n
	}
	busy := slices.DeleteFunc(slices.Clone(m.load), func(n int) bool { return 4*n < total })
	return m.wires[slices.Index(m.load, slices.Min(busy))]
}

func (m *meter) setCost(cost time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.cost = cost
}

// stall stops the queue and all wires, and returns after d.
func (m *meter) stall(d time.Duration) {
	m.mu.Lock()
	m.occupyLocked(d)
	m.mu.Unlock()
	pauseWires(d, m.wires...)
}

func (m *meter) backlog() time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	return max(0, time.Until(m.idleAt))
}

// drains reports whether the queue becomes empty before the deadline.
func (m *meter) drains(deadline time.Time) bool {
	for left := m.backlog(); left > 0; left = m.backlog() {
		if left > time.Until(deadline) {
			return false
		}
		time.Sleep(left)
	}
	return true
}

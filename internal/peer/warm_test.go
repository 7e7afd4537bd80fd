package peer

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// refuseNew rejects new connections and keeps the existing ones.
func (d *door) refuseNew(refuse bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.closed = refuse
}

func TestRaftMessagesNeedNoNewConnection(t *testing.T) {
	n := start(t, nil)
	got := make(chan string)
	n.meshes[2].Wire("data").Listen(func(_ uint64, frame []byte) { got <- string(frame) }, nil)
	m := n.meshes[1]
	w := m.Wire("data")
	w.Listen(func(uint64, []byte) {}, nil)
	m.Reach(2)
	until(t, "a warm stream", func() bool { return m.pool.has(route{2, "data"}) })
	n.doors[2].refuseNew(true)
	for range 2 { // dragonboat closes idle connections
		ctx, cancel := context.WithCancel(t.Context())
		var open []*Messages
		for range 3 { // one for each log writer
			s, err := w.Connect(ctx, 2)
			if err != nil {
				t.Fatal(err)
			}
			if err := s.Send([]byte("vote")); err != nil || <-got != "vote" {
				t.Fatal(err)
			}
			open = append(open, s)
		}
		cancel()
		for _, s := range open {
			if s.Close(); s.Send([]byte("late")) == nil {
				t.Error("Send succeeded after Close")
			}
		}
	}
	m.Forget(2)
	until(t, "the stream to close", func() bool { return !m.pool.has(route{2, "data"}) })
}

func TestBlockedSendEndsWithItsContext(t *testing.T) {
	n := start(t, nil)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	n.meshes[2].Wire("data").Listen(func(uint64, []byte) { <-t.Context().Done() }, nil)
	s, err := n.meshes[1].Wire("data").Connect(ctx, 2)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	if err := s.Send([]byte("blocks the receiver")); err != nil {
		t.Fatal(err)
	}
	sent := make(chan error)
	go func() { sent <- s.Send(make([]byte, 64<<20)) }()
	until(t, "Send to start", func() bool { return s.sending.Load() > 0 })
	if cancel(); <-sent == nil {
		t.Error("Send succeeded")
	}
}

// hostLookup is a Resolver for forward lookups.
type hostLookup func() ([]string, error)

func (f hostLookup) LookupHost(context.Context, string) ([]string, error) { return f() }
func (hostLookup) LookupAddr(context.Context, string) ([]string, error)   { return nil, errUnknown }

// connectGauge keeps the last report of ConnectFailing.
type connectGauge struct {
	uncounted
	failing atomic.Bool
}

func (g *connectGauge) ConnectFailing(failing bool) { g.failing.Store(failing) }

func TestDNSOutageIsReported(t *testing.T) {
	t.Parallel()
	var gauge connectGauge
	var down atomic.Bool
	n := start(t, func(c *Config) {
		shortly(c)
		c.Traffic = func(uint64) Traffic { return &gauge }
		c.Redirect = func(u string) string { return strings.Replace(u, "127.0.0.1", "peer.test", 1) }
		c.Resolver = hostLookup(func() ([]string, error) {
			if down.Load() {
				return nil, errors.New("DNS is down")
			}
			return []string{"127.0.0.1"}, nil
		})
	})
	n.meshes[1].Reach(2)
	until(t, "node 2", func() bool { return n.meshes[1].Reached(2) })
	down.Store(true)
	n.doors[2].cut() // the cached address restores the stream
	until(t, "the report", gauge.failing.Load)
	down.Store(false)
	until(t, "the end of the report", func() bool { return !gauge.failing.Load() })
}

func TestSlowLookups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const slow = 5 * time.Second // the first name server is silent
		records := make(chan string, 1)
		m := New(Config{Timeout: time.Second, Resolver: hostLookup(func() ([]string, error) {
			time.Sleep(slow)
			if ip := <-records; ip != "" {
				return []string{ip}, nil
			}
			return nil, &net.DNSError{IsNotFound: true}
		})})
		defer m.Close()
		for i, step := range []struct {
			record string
			want   []string
			took   time.Duration
		}{
			{"127.0.0.1", []string{"127.0.0.1:1"}, slow},
			{"::1", []string{"127.0.0.1:1"}, m.cfg.slowLookup()},
			{"", []string{"[::1]:1"}, m.cfg.slowLookup()},
			{"", nil, slow},
		} {
			records <- step.record
			began := time.Now()
			e, err := m.resolve(t.Context(), "http://peer.test:1", false)
			if took := time.Since(began); !slices.Equal(e.addresses, step.want) || took != step.took {
				t.Errorf("step %d: %v, %v after %v", i, e.addresses, err, took)
			}
			time.Sleep(slow)
		}
	})
}

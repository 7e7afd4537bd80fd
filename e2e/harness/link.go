package harness

import (
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// Link is a TCP proxy that injects network faults between clients and a server.
type Link struct {
	// Addr is where clients connect to.
	Addr   string
	listen net.Listener
	to     atomic.Pointer[[]string]
	wg     sync.WaitGroup
	paused atomic.Bool
	// accepted counts all connections, including refused ones.
	accepted atomic.Int64

	// mu protects the remaining fields.
	mu             sync.Mutex
	cut, blackhole bool
	idle           time.Duration
	conns          map[*linked]struct{}
}

// linked is a client's connection and the matching connection to the server.
type linked struct {
	in, out net.Conn
	// silent connections discard all data and do not pass on a close.
	silent atomic.Bool
	// active is called for all data.
	active func()
	// paused is the link's.
	paused *atomic.Bool
}

// NewLink opens a connection to an address; the test's end closes it.
func NewLink(tb testing.TB, to string) *Link {
	tb.Helper()
	return NewBalancer(tb, to)
}

// NewBalancer is like NewLink, but passes each connection to the next of several addresses, starting with the first.
func NewBalancer(tb testing.TB, to ...string) *Link {
	tb.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		tb.Fatal(err)
	}
	return NewLinkOn(tb, l, to...)
}

// NewLinkOn is like NewBalancer on a listener, which it closes.
func NewLinkOn(tb testing.TB, l net.Listener, to ...string) *Link {
	tb.Helper()
	k := &Link{Addr: l.Addr().String(), listen: l, conns: make(map[*linked]struct{})}
	k.to.Store(&to)
	k.wg.Go(k.accept)
	tb.Cleanup(func() {
		closeAll(k.listen)
		k.SetPaused(false)
		k.SetCut(true)
		k.wg.Wait()
	})
	return k
}

func (k *Link) accept() {
	for turn := 0; ; turn++ {
		in, err := k.listen.Accept()
		if err != nil {
			return
		}
		k.accepted.Add(1)
		to := *k.to.Load()
		out, err := net.Dial("tcp", to[turn%len(to)])
		if err != nil {
			closeAll(in)
			continue
		}
		k.serve(&linked{in: in, out: out, active: func() {}, paused: &k.paused})
	}
}

func (k *Link) serve(c *linked) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.cut {
		closeAll(c.in, c.out)
		return
	}
	k.conns[c] = struct{}{}
	c.silent.Store(k.blackhole)
	if idle := k.idle; idle > 0 {
		timer := time.AfterFunc(idle, func() { closeAll(c.in, c.out) })
		c.active = func() { timer.Reset(idle) }
	}
	k.wg.Go(func() {
		var both sync.WaitGroup
		both.Go(func() { c.pipe(c.in, c.out) })
		c.pipe(c.out, c.in)
		both.Wait()
		k.mu.Lock()
		defer k.mu.Unlock()
		delete(k.conns, c)
	})
}

func (c *linked) pipe(to, from net.Conn) {
	buf := make([]byte, 32<<10)
	for {
		n, err := from.Read(buf)
		for from == c.in && c.paused.Load() {
			time.Sleep(time.Millisecond)
		}
		if n > 0 && !c.silent.Load() {
			c.active()
			_, err = to.Write(buf[:n])
		}
		if err != nil {
			break
		}
	}
	closeAll(from)
	if !c.silent.Load() {
		closeAll(to)
	}
}

// closeAll closes what the other side may have closed before.
func closeAll(all ...io.Closer) {
	for _, c := range all {
		_ = c.Close() // so that an error tells nothing
	}
}

// SetCut ends all connections and refuses new ones, or lets them through again.
func (k *Link) SetCut(cut bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.cut = cut
	if cut {
		k.resetLocked()
	}
}

// Reset closes the open connections and returns their number. New connections work.
func (k *Link) Reset() int {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.resetLocked()
}

func (k *Link) resetLocked() int {
	for c := range k.conns {
		closeAll(c.in, c.out)
	}
	return len(k.conns)
}

// Silence makes the open connections discard all data for good, as a firewall does that has lost its
// state, and returns their number. Neither side sees an error. New connections work.
func (k *Link) Silence() int {
	k.mu.Lock()
	defer k.mu.Unlock()
	for c := range k.conns {
		c.silent.Store(true)
	}
	return len(k.conns)
}

// SetBlackhole silences the open connections and each new one. After it is turned off, only new
// connections work.
func (k *Link) SetBlackhole(on bool) {
	k.mu.Lock()
	k.blackhole = on
	k.mu.Unlock()
	if on {
		k.Silence()
	}
}

// SetIdleTimeout makes the link close each new connection after it has carried no data for d.
func (k *Link) SetIdleTimeout(d time.Duration) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.idle = d
}

// SetPaused holds back the data that clients send, or delivers it again.
func (k *Link) SetPaused(on bool) { k.paused.Store(on) }

// Redirect ends all connections, and passes new ones to another address.
func (k *Link) Redirect(to string) {
	k.to.Store(&[]string{to})
	k.Reset()
}

// Accepted returns the number of connections so far.
func (k *Link) Accepted() int64 { return k.accepted.Load() }

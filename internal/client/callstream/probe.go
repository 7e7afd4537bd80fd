package callstream

import (
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/client/hedge"
)

// minGrace is the least time that a stream gets to catch up after a probe has succeeded.
const minGrace = 100 * time.Millisecond

// failuresPerProbe calls in a row must fail before a probe, because every election fails one.
const failuresPerProbe = 2

// Path is how a stream reaches its node.
type Path struct {
	Conn *grpc.ClientConn
	// Addr is the remote address, and Proxied says that it belongs to an HTTP proxy.
	Addr    string
	Proxied bool
}

// Detour is another path to the cluster.
type Detour interface {
	// Probe reports whether the cluster responds to the unary equivalent of a renewal or of a monitor's read. For nil,
	// it sends any request that needs a quorum.
	Probe(ctx context.Context, call *latchkeyv1.Call) bool
	// Close ends the probes. If better is set, the client's later requests use the detour's connection.
	Close(better bool)
}

// suspicion is what a stream knows about its trouble. The stream's mu protects it.
type suspicion struct {
	// failures counts the calls since the last success that found the cluster unavailable. failure is the latest
	// of them until the next check.
	failures int
	failure  *Call
	// probed is when the last probe began. It is zero after a response, and when the trouble has ended.
	probed time.Time
	// comparing counts the probes that have had a response and await the comparison with the stream.
	comparing int
	// cancelDial ends the last dial that silence has caused, or is nil.
	cancelDial context.CancelFunc
	// shared is the client's connection at the last probe, or when the stream opened.
	shared *grpc.ClientConn
}

// trouble is the reason for a probe.
type trouble struct {
	probe *latchkeyv1.Call
	lasts func() bool
	// silent is set if the stream has had no message for silentAfter.
	silent bool
}

// suspectLocked reports whether the stream is in trouble, and then starts a probe if one is due.
func (s *Stream) suspectLocked(overdue *Call, silence time.Duration) bool {
	found := s.troubleLocked(overdue, silence)
	s.failure = nil
	if found.probe == nil {
		s.probed = time.Time{}
		return false
	}
	shared, dial := s.t.config.Shared(), false
	switch unanswered := !s.probed.IsZero(); {
	case s.comparing > 0:
		return true
	case shared != s.shared: // a new connection is worth a probe at once, because it has just worked
	case unanswered && (found.silent && silence >= dialAfter || time.Since(s.probed) >= dialAfter) && s.t.config.Dials.Take():
		dial = true
	case unanswered && time.Since(s.probed) < dialAfter, !s.t.probes.Take():
		return true
	}
	s.shared, s.probed = shared, time.Now()
	ctx, cancel := context.WithTimeout(s.ctx, hedge.Timeout)
	// With a single endpoint, every probe dials.
	if (dial || len(s.endpoints) == 1 && !s.path.Proxied) && (found.silent || overdue != nil && !s.lags()) {
		s.cancelDial = cancel
	}
	go func() { s.compare(ctx, found, dial); cancel() }()
	return true
}

func (s *Stream) troubleLocked(overdue *Call, silence time.Duration) trouble {
	if isClosed(s.failed) {
		return trouble{}
	}
	if silence >= silentAfter {
		for _, c := range s.calls {
			if messages := s.messages.Load(); !c.cancelled {
				return trouble{c.probe(), func() bool { return s.messages.Load() == messages }, true}
			}
		}
	}
	switch keys := s.heartbeat.Load().GetLagging(); {
	case len(keys) > 0 && len(s.calls) > 0:
		return trouble{probe: read(keys[rand.N(len(keys))]), lasts: s.lags}
	case overdue != nil:
		return trouble{probe: overdue.probe(), lasts: func() bool { return !overdue.answered() }}
	case s.failure != nil && s.failures >= failuresPerProbe:
		return trouble{probe: s.failure.probe(), lasts: func() bool { return true }}
	default:
		return trouble{}
	}
}

func (s *Stream) lags() bool { return len(s.heartbeat.Load().GetLagging()) > 0 }

// Overtaken says that another attempt has succeeded elsewhere. If the call is still unanswered, that is worth a probe.
func (c *Call) Overtaken() {
	c.s.mu.Lock()
	defer c.s.mu.Unlock()
	if c.Live() {
		c.s.failure, c.s.failures = c, failuresPerProbe
		if !c.s.probed.IsZero() && time.Since(c.s.probed) > hedge.Delay { // a balancer has probably sent the probe to the bad node
			c.s.probed = time.Time{}
			c.s.t.probes.Reset()
		}
		c.s.checkSoonLocked(time.Now())
	}
}

// probe returns a request that needs the call's shard and changes no queue.
func (c *Call) probe() *latchkeyv1.Call {
	switch r := c.request.GetRequest().(type) {
	case *latchkeyv1.Call_RenewSession:
		return &latchkeyv1.Call{Request: r}
	case *latchkeyv1.Call_Acquire:
		return read([]byte(r.Acquire.GetLockKey() + "/"))
	case *latchkeyv1.Call_Remove:
		return read(r.Remove.GetKey())
	default:
		return read(c.request.GetMonitor().GetKey())
	}
}

// read returns a monitor that ends after its first linearizable read, because no entry has its token.
func read(key []byte) *latchkeyv1.Call {
	return &latchkeyv1.Call{Request: &latchkeyv1.Call_Monitor{Monitor: &latchkeyv1.QueueEntry{Key: key, FencingToken: math.MaxInt64}}}
}

// compare fails the stream if another path is better.
func (s *Stream) compare(ctx context.Context, t trouble, dial bool) {
	detour := s.t.config.Detour(s.path, dial)
	better := s.worseThan(ctx, detour, t) && !isClosed(s.failed)
	detour.Close(better)
	if !better {
		return
	}
	s.broken.Store(true)
	s.t.left.Store(s)
	if s.fail() {
		s.t.probes.Reset()
		s.t.config.Pacer.Evidence()
		s.t.config.Left()
	}
}

// worseThan reports whether the stream takes over twice as long as a detour for the same request.
func (s *Stream) worseThan(ctx context.Context, detour Detour, t trouble) bool {
	began := time.Now()
	responded := detour.Probe(ctx, t.probe)
	took := time.Since(began)
	s.mu.Lock()
	if ctx.Err() == nil {
		s.probed = time.Time{}
	}
	s.comparing++
	s.mu.Unlock()
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.comparing--
	}()
	if !responded {
		return false
	}
	if !timing.Sleep(ctx, max(took/4, minGrace)) || !t.lasts() {
		s.t.config.Pacer.Observe(time.Now().Add(-took))
		s.t.probes.Futile(took)
		return false
	}
	prompt := took < hedge.Delay
	if prompt && t.silent {
		return true
	}
	// An overdue write proves nothing, because reads can be fast while all writes are slow.
	here := s.startProbe(t.probe)
	defer here.Cancel()
	began = time.Now()
	if !prompt { // the probe may have waited for an election
		if !detour.Probe(ctx, t.probe) {
			return false
		}
		took = time.Since(began)
	}
	here.AwaitFor(ctx, hedge.Delay+2*took-time.Since(began))
	// A lagging node can still reject an expired token, so only a success shows that it has caught up.
	works := here.Finished() && here.answered() && (here.err == nil || !s.lags())
	return !works && ctx.Err() == nil && t.lasts()
}

// startProbe sends a copy of a request, even if the stream is draining or its window is full.
func (s *Stream) startProbe(request *latchkeyv1.Call) *Call {
	c := &Call{s: s, request: &latchkeyv1.Call{Request: request.GetRequest()}, wake: make(chan struct{})}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unfinished.Add(1)
	s.sendLocked(c)
	return c
}

// Veto keeps one call from an address. gRPC's balancer offers no such choice, but a call's credentials see the chosen
// peer, and can fail the call before anything is sent. The caller then calls again.
type Veto struct {
	Addr string
	// Used is set if the veto has failed the call.
	Used bool
}

var errVetoed = errors.New("skipping an unresponsive endpoint")

// GetRequestMetadata implements credentials.PerRPCCredentials.
func (v *Veto) GetRequestMetadata(ctx context.Context, _ ...string) (metadata map[string]string, err error) {
	v.Used = v.Addr != "" && v.Addr == remoteAddr(ctx)
	if v.Used {
		err = errVetoed
	}
	return metadata, err
}

// RequireTransportSecurity implements credentials.PerRPCCredentials.
func (*Veto) RequireTransportSecurity() bool { return false }

// Options returns the call's options.
func (v *Veto) Options() []grpc.CallOption {
	if v.Addr == "" {
		return nil
	}
	return []grpc.CallOption{grpc.PerRPCCredentials(v)}
}

func remoteAddr(ctx context.Context) string {
	if p, ok := peer.FromContext(ctx); ok && p.Addr != nil {
		return p.Addr.String()
	}
	return ""
}

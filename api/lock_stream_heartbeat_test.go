package api

import (
	"context"
	"testing"
	"time"

	"google.golang.org/grpc/metadata"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/admission/budget"
)

// openPaced opens a stream that asks for a heartbeat interval, and checks the one that it gets.
func (l *limited) openPaced(asked string, wantMs int64) *rawStream {
	return openRawStreamWith(metadata.AppendToOutgoingContext(l.t.Context(), heartbeatMetadata, asked), l.t, l.dial(), wantMs)
}

// blockStore blocks the store until resume is called.
func (l *limited) blockStore() (resume func()) {
	stalled, resume := context.WithCancel(l.t.Context())
	l.set(func() { l.before = func(context.Context) { <-stalled.Done() } })
	return resume
}

func TestClientChoosesTheHeartbeatInterval(t *testing.T) {
	withHolder(t, budget.Limits{}, func(l *limited, _ *rawStream, held *latchkeyv1.QueueEntry) {
		for asked, want := range map[string]int64{"2000": 2000, "1": 1000, "99999999999999999999": 5000, "-5": 1000, "soon": 1000} {
			s := l.openPaced(asked, want)
			time.Sleep(300 * time.Millisecond)
			s.wait(monitorCall(held)) // this message postpones the heartbeat
			for range 3 {
				began := time.Now()
				diff(l.t, want, s.next().GetHeartbeat().GetIntervalMs())
				diff(l.t, want, time.Since(began).Milliseconds())
			}
		}
	})
}

func TestChangesOfLagAreSentAtOnce(t *testing.T) {
	withHolder(t, budget.Limits{}, func(l *limited, _ *rawStream, held *latchkeyv1.QueueEntry) {
		expect := func(s *rawStream, within time.Duration, lagging ...[]byte) {
			l.t.Helper()
			began := time.Now()
			diff(l.t, lagging, s.next().GetHeartbeat().GetLagging())
			if took := time.Since(began); took > within {
				l.t.Errorf("lag at %q was reported after %v", lagging, took)
			}
		}
		holder, caller := l.openPaced("5000", 5000), l.openPaced("5000", 5000)
		acquire := caller.acquire("b")
		holder.wait(monitorCall(held))
		time.Sleep(300 * time.Millisecond)
		resume := l.blockStore()
		expect(holder, 2250*time.Millisecond, held.GetKey())
		caller.start(acquire)
		expect(caller, 250*time.Millisecond, []byte("b/"))
		resume()
		expect(holder, 0)
	})
}

func TestSlowShardIsNotLag(t *testing.T) {
	withLimits(t, budget.Limits{}, func(l *limited) {
		s := openRawStream(l.t, l.dial())
		s.wait(monitorCall(s.entry(s.start(s.acquire("a")))))
		l.blockStore()
		for range 10 {
			diff(l.t, 0, len(s.next().GetHeartbeat().GetLagging()))
		}
	}, func(c *setup) { c.Routes.notStranded = true })
}

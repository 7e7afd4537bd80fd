package relay

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/latchkey-db/latchkey/internal/peer"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

func TestChainOfRelays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 4)
		w.set(1, 3, cut)
		w.set(4, 1, cut)
		w.set(2, 4, cut)
		answer, err := w.nodes[1].Call(t.Context(), 4, []byte("a"))
		if string(answer) != "1:a" || w.ran("a") != 1 || w.nodes[1].Detours() != 2 {
			t.Fatalf("%q, %v after %d runs, with %d detours", answer, err, w.ran("a"), w.nodes[1].Detours())
		}
		w.set(1, 3, 0)
		w.set(4, 1, 0)
		time.Sleep(10 * election)
		if n := w.nodes[1].Detours(); n != 0 {
			t.Errorf("%d detours after the links healed", n)
		}
	})
}

func TestFramesTakeTheDetour(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3)
		var got []string
		note := func(from uint64, frame []byte) { got = append(got, fmt.Sprintf("%d:%s", from, frame)) }
		w.nodes[2].HostWire("data").Listen(note, func(from uint64, frame []byte) bool {
			note(from, frame)
			return string(frame) != "bad"
		})
		wire := w.nodes[1].HostWire("data")
		messages, _ := wire.Connect(t.Context(), 2)
		defer messages.Close()
		w.set(1, 2, cut)
		err := errors.Join(messages.Send([]byte("blocked")), messages.Send([]byte("vote")))
		chunks, _ := wire.ConnectSnapshot(t.Context(), 2)
		if err := errors.Join(err, chunks.Send([]byte("good"))); err != nil {
			t.Fatal(err)
		}
		if err := chunks.Send([]byte("bad")); err == nil || !slices.Equal(got, []string{"1:vote", "1:good", "1:bad"}) {
			t.Errorf("delivered %q; the rejected chunk returned %v", got, err)
		}
	})
}

func TestSlowNetworkKeepsDirectRoutes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3)
		for i := range uint64(9) {
			w.set(1+i/3, 1+i%3, election*2/5)
		}
		for range 200 {
			if time.Sleep(election / 10); w.nodes[1].path(2).route.Load().detour() {
				t.Fatal("the node took a detour")
			}
		}
	})
}

func TestRelayNeedsMatchingRecords(t *testing.T) {
	for _, stranger := range []uint64{1, 2} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, 3)
			w.stranger.Store(stranger)
			w.set(1, 2, cut)
			if _, err := w.nodes[1].Call(t.Context(), 2, []byte("a")); err == nil || w.ran("a") > 0 {
				t.Errorf("node %d is a stranger, but the call ran: %v", stranger, err)
			}
		})
	}
}

func TestCopyDoesNotRunAfterARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3)
		w.set(2, 1, cut)
		caller, done := w.nodes[1], make(chan error)
		go func() {
			_, err := caller.Call(t.Context(), 2, []byte("a"))
			done <- err
		}()
		time.Sleep(election / 10)
		w.start(2, 3)
		if err := <-done; !errors.Is(err, peer.ErrLost) || w.ran("a") != 1 {
			t.Errorf("%v after %d runs", err, w.ran("a"))
		}
	})
}

func TestLateProbeRevivesNoCall(t *testing.T) {
	l, runs := New(nil, Config{}).openLedger(1, 1), 0
	run := func() []byte { runs++; return make([]byte, maxKeptBytes) }
	l.forget(2, []uint64{0, 1})
	l.once(t.Context(), 0, run)
	l.once(t.Context(), 1, run)
	if answer := l.once(t.Context(), 1, run); !startsWith(answer, codeLost) {
		t.Error("a response beyond the bound was kept")
	}
	l.forget(2, nil)
	l.forget(2, []uint64{0, 1})
	if l.once(t.Context(), 0, run); runs != 2 || l.kept != 0 || len(l.entries) != 0 {
		t.Errorf("%d runs of 2 calls; %d entries of %d bytes are left", runs, len(l.entries), l.kept)
	}
}

func TestCallsRunOnceUnderRandomFaults(t *testing.T) {
	rnd := rand.New(rand.NewPCG(testenv.Seed(t), 0))
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 4)
		outcomes, detours := make([]error, 3000), 0
		var calls sync.WaitGroup
		for i := range outcomes {
			from := 1 + rnd.Uint64N(4)
			to, n := 1+(from+rnd.Uint64N(3))%4, w.nodes[from]
			calls.Go(func() { _, outcomes[i] = n.Call(t.Context(), to, fmt.Append(nil, i)) })
			switch fault := rnd.IntN(400); {
			case fault == 0:
				w.start(to, 4)
			case fault < 10:
				w.set(from, to, time.Duration(rnd.Int64N(int64(8*election))))
			case fault < 50:
				w.set(from, to, 0)
			}
			time.Sleep(election / 20)
			detours += n.Detours()
		}
		calls.Wait()
		time.Sleep(30 * election)
		for i, err := range outcomes {
			if runs := w.ran(strconv.Itoa(i)); runs > 1 || err == nil && runs == 0 || unsent(err) && runs > 0 {
				t.Errorf("call %d ran %d times and returned %v", i, runs, err)
			}
		}
		if detours == 0 {
			t.Error("no detour was taken")
		}
	})
}

func TestTruncatedRequestsAreRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 2)
		for method := methodProbe; method <= methodChunk+1; method++ {
			for _, request := range [][]byte{{method}, {method, 0x80}, encode(method, 1<<40, 1<<40, 1<<40)} {
				if answer := w.nodes[1].serve(t.Context(), 2, request); !startsWith(answer, codeUnsent) {
					t.Errorf("%v got %v", request, answer)
				}
			}
		}
	})
}

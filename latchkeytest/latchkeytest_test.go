package latchkeytest_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"runtime"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/latchkeytest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// Parallel servers share nothing, and each serves gRPC and HTTP.
func TestServers(t *testing.T) {
	for i := range 2 {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			t.Parallel()
			s := latchkeytest.Start(t)
			session, err := client.New(s.Client).Open(t.Context(), time.Minute)
			if err != nil {
				t.Fatal(err)
			}
			defer session.Close(t.Context())
			grant, err := session.TryAcquire(t.Context(), "ledger")
			if err != nil {
				t.Fatal(err)
			}
			if grant.Token() != 2 {
				t.Errorf("the first token is %d, want 2", grant.Token())
			}
			body := strings.NewReader(`{"lock_key":"ledger","lease_time_ms":60000}`)
			resp, err := http.Post(s.URL+"/api/v1/locks/acquire", "application/json", body)
			if err != nil {
				t.Fatal(err)
			}
			defer resp.Body.Close()
			if resp.StatusCode != http.StatusConflict {
				t.Errorf("acquiring the held lock returned %s", resp.Status)
			}
		})
	}
}

func TestFlags(t *testing.T) {
	t.Setenv("LATCHKEY_NO_SUCH_FLAG", "1")
	s := latchkeytest.Start(t, "--name=custom", "--max-request-bytes=1000")
	if _, err := s.Client.Put(t.Context(), "k", strings.Repeat("v", 2000)); err == nil {
		t.Error("a request above the limit succeeded")
	}
	list, err := s.Client.MemberList(t.Context())
	if err != nil || list.Members[0].Name != "custom" || list.Members[0].ClientURLs[0] != s.URL {
		t.Errorf("members: %v, %v", list, err)
	}
}

// The outer server's Raft library logs to the inner server's logger, whose test has ended.
func TestServerOutlivesALaterOne(t *testing.T) {
	latchkeytest.Start(t)
	t.Run("inner", func(t *testing.T) { latchkeytest.Start(t, "--log-level=debug") })
}

func TestStopLosesLocks(t *testing.T) {
	s := latchkeytest.Start(t)
	session, err := client.New(s.Client).Open(t.Context(), 2*time.Second)
	if err != nil {
		t.Fatal(err)
	}
	s.Stop()
	<-session.Context().Done()
	if err := context.Cause(session.Context()); !errors.Is(err, client.ErrExpired) {
		t.Errorf("the session ended with %v", err)
	}
}

// failing records the message that fails a test.
type failing struct {
	testing.TB
	message chan string
}

func (f failing) Fatalf(format string, args ...any) {
	f.message <- fmt.Sprintf(format, args...)
	runtime.Goexit()
}

func TestInvalidFlag(t *testing.T) {
	f := failing{t, make(chan string, 1)}
	go func() {
		defer close(f.message)
		latchkeytest.Start(f, "--no-such-flag")
	}()
	if got := <-f.message; !strings.Contains(got, "no-such-flag") {
		t.Errorf("Start failed with %q", got)
	}
}

func BenchmarkStart(b *testing.B) {
	for b.Loop() {
		s := latchkeytest.Start(b)
		if _, err := s.Client.Put(b.Context(), "k", "v"); err != nil {
			b.Fatal(err)
		}
		b.StopTimer()
		s.Stop()
		b.StartTimer()
	}
}

package latchkeyexec_test

import (
	"fmt"
	"net/http"
	"os/exec"
	"runtime"
	"strings"
	"testing"

	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/latchkeytest/latchkeyexec"
)

func TestMain(m *testing.M) { harness.Run(m) }

func useBinary(t *testing.T) {
	t.Helper()
	binary, err := harness.Server()
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv(latchkeyexec.BinaryVariable, binary)
}

func TestServers(t *testing.T) {
	useBinary(t)
	t.Setenv("LATCHKEY_MAX_REQUEST_BYTES", "invalid")
	for _, s := range []*latchkeyexec.Server{latchkeyexec.Start(t, "--name=custom"), latchkeyexec.Start(t, "--name=custom")} {
		if resp, err := s.Client.Put(t.Context(), "k", "v"); err != nil || resp.Header.Revision != 2 {
			t.Errorf("the first write: %v, %v", resp, err)
		}
		if list, err := s.Client.MemberList(t.Context()); err != nil || list.Members[0].Name != "custom" {
			t.Errorf("members: %v, %v", list, err)
		}
		s.Stop()
		if resp, err := http.Get(s.URL + "/readyz"); err == nil {
			resp.Body.Close()
			t.Error("a stopped server responds")
		}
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

func TestFailedStart(t *testing.T) {
	wantFailure := func(text string) {
		t.Helper()
		f := failing{t, make(chan string, 1)}
		go func() {
			defer close(f.message)
			latchkeyexec.Start(f, "--no-such-flag")
		}()
		if got := <-f.message; !strings.Contains(got, text) {
			t.Errorf("Start failed with %q, want %q", got, text)
		}
	}
	useBinary(t)
	wantFailure("exit status")
	t.Setenv(latchkeyexec.BinaryVariable, "")
	t.Setenv("PATH", t.TempDir())
	wantFailure(latchkeyexec.BinaryVariable)
}

// The tests count too, because go mod tidy in an application loads their imports.
func TestImportsNoServer(t *testing.T) {
	out, err := exec.CommandContext(t.Context(), "go", "list", "-deps", "-test", ".").Output()
	if err != nil || strings.Contains(string(out), "pebble") || strings.Contains(string(out), "dragonboat") {
		t.Errorf("%v:\n%s", err, out)
	}
}

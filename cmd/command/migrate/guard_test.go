package migrate

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/backup/etcdsnapshot"
	"github.com/latchkey-db/latchkey/latchkeytest"
)

func TestSaysWhatItWaitsFor(t *testing.T) {
	t.Parallel()
	f := newFixture(t, latchkeytest.Start(t))
	ports := []Port{Open, Unreachable, Closed}
	f.m.Probe = func(context.Context, string) (port Port) {
		port, ports = ports[0], ports[1:]
		return port
	}
	var steps []string
	f.m.Progress = func(step string) { steps = append(steps, step) }
	f.must(nil, f.run(t.Context(), func() {}))
	for _, want := range []string{"receiving the trial snapshot", "converting the snapshot", f.Endpoint + " accepts connections", f.Endpoint + " is unreachable"} {
		if !strings.Contains(strings.Join(steps, "\n"), want) {
			t.Errorf("no step says %q: %q", want, steps)
		}
	}
	if !strings.HasPrefix(f.said[0], "freezing") {
		t.Errorf("the freeze was not announced: %q", f.said)
	}
}

func TestWarnsOfAMemberThatStartsAgain(t *testing.T) {
	t.Parallel()
	f := newFixture(t, &latchkeytest.Server{})
	f.m.members = []member{{address: "a:1"}, {address: "b:1"}}
	f.m.Say = func(text string) { f.said = append(f.said, text) }
	for _, port := range []Port{Open, Closed, Unreachable, Open, Open} {
		f.m.Probe = func(_ context.Context, address string) Port {
			if address == "b:1" {
				return port
			}
			return Open
		}
		f.m.pendingRefusals(t.Context())
	}
	if len(f.said) != 1 || f.timesSaid("b:1 has started again") != 1 {
		t.Errorf("messages: %q", f.said)
	}
}

func TestStoppedFileReplacesTheProbes(t *testing.T) {
	t.Parallel()
	f := newFixture(t, latchkeytest.Start(t))
	f.m.Probe, f.m.StoppedFile = alwaysClosed, filepath.Join(t.TempDir(), "stopped")
	var stopped atomic.Bool
	f.m.Progress = func(step string) {
		switch {
		case strings.HasPrefix(step, "waiting for the file"):
			f.must(nil, os.WriteFile(f.m.StoppedFile, nil, 0o600))
		case strings.HasSuffix(step, "still respond: "+f.Endpoint) && !stopped.Swap(true):
			f.Stop()
		}
	}
	if f.must(nil, f.run(t.Context(), func() {})); !stopped.Load() {
		t.Error("the command succeeded while the member was running")
	}
}

func TestEarlyStoppedFileMustBeTouchedAgain(t *testing.T) {
	t.Parallel()
	f := newFixture(t, latchkeytest.Start(t))
	f.m.Probe, f.m.StoppedFile = func(context.Context, string) Port { return Unreachable }, filepath.Join(t.TempDir(), "stopped")
	touched := false
	f.m.Progress = func(step string) {
		switch {
		case strings.Contains(step, "still respond"):
			f.Stop()
		case strings.Contains(step, "too early"):
			touched = true
			f.must(nil, os.Chtimes(f.m.StoppedFile, time.Time{}, time.Now().Add(time.Hour)))
		}
	}
	if f.must(nil, f.run(t.Context(), func() { f.must(nil, os.WriteFile(f.m.StoppedFile, nil, 0o600)) })); !touched {
		t.Error("the command trusted a file that a member had refuted")
	}
}

func TestBadStoppedFileFreezesNothing(t *testing.T) {
	t.Parallel()
	f := newFixture(t, latchkeytest.Start(t))
	for _, file := range []string{t.TempDir(), filepath.Join(t.TempDir(), "missing", "stopped"), f.m.Path} {
		f.m.StoppedFile = file
		if err := f.run(t.Context(), f.Stop); err == nil || !strings.Contains(err.Error(), "--stopped-file") || len(f.said) > 0 {
			t.Errorf("%s: got %v after %q", file, err, f.said)
		}
	}
}

func TestFailureKeepsEverySnapshot(t *testing.T) {
	t.Parallel()
	f := newFixture(t, latchkeytest.Start(t))
	f.hold("", 600)
	for range 2 {
		if err := f.run(t.Context(), func() { f.must(nil, f.m.thaw(t.Context())) }); !errors.Is(err, errThawed) {
			t.Fatalf("got %v", err)
		}
	}
	if files := f.files(); !slices.Equal(files, []string{"db.unverified", "db.unverified-2"}) || f.timesSaid(f.m.Path+".unverified-2") != 1 {
		t.Fatalf("files %q after messages %q", files, f.said)
	}
	kept, err := etcdsnapshot.Open(f.m.Path+".unverified", false)
	if f.must(kept, err); kept.Summary().Keys != 1 {
		t.Errorf("the kept snapshot holds %+v", kept.Summary())
	}
	f.must(nil, kept.Close())
}

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/latchkey-db/latchkey/bench/internal/rig"
)

const sharedLoad = "-work lock -rates 200 -clients 10 -conns 4 -for 1s -start 2030-01-01T00:00:00Z -out file "

func mustParse(t *testing.T, args string) options {
	t.Helper()
	o, err := parse(strings.Fields(args), io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	return o
}

func TestFixedRateCountsEveryCycleOfAnOverload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := startOpenLoop(t.Context(), mustParse(t, sharedLoad+"-share 1/2"), []locker{slowRelease(time.Millisecond)})
		defer l.stop()
		// At 4,000, this share's warm-up leaves a backlog of a second.
		for rate, want := range map[int]string{200: "100 0 1s", 4000: "2000 2000 3s"} {
			r, err := l.fixedRate(t.Context(), rate)
			if got := fmt.Sprint(r.Times.Count(), r.Late, r.Elapsed.Round(time.Second)); err != nil || got != want {
				t.Errorf("cycles, late cycles and time at %d/s: %s, %v; want %s", rate, got, err, want)
			}
		}
	})
}

type refusing struct{ slowRelease }

func (refusing) Lock(context.Context) error { return errNotAcquired }

func TestFailedCycleFailsTheRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := startOpenLoop(t.Context(), mustParse(t, sharedLoad), []locker{slowRelease(0), refusing{}})
		defer l.stop()
		if _, err := l.fixedRate(t.Context(), 100); !errors.Is(err, errNotAcquired) {
			t.Errorf("got %v", err)
		}
	})
}

func TestShareOptions(t *testing.T) {
	for share, want := range map[string][2]int{"1/3": {4, 2}, "2/3": {3, 1}, "3/3": {3, 1}} {
		if o := mustParse(t, sharedLoad+"-share "+share); [2]int{o.clients, o.conns} != want {
			t.Errorf("share %s has %d clients and %d connections, want %v", share, o.clients, o.conns, want)
		}
	}
	for _, args := range []string{
		"-share 0/2", "-share 3/2", "-share 1", "-share 1/5", "-share 1/2 -out=", "-share 1/2 -pid 1", "-rates 0", "-rates 1,2",
		"-start soon", "-work put", "-every 1s", "-store redis", "-pid x", "-store http -insecure-tls", "-cacert main.go", "-cert main.go",
	} {
		if _, err := parse(strings.Fields(sharedLoad+args), io.Discard); err == nil {
			t.Errorf("parsed %q", args)
		}
	}
}

func TestMerge(t *testing.T) {
	t.Chdir(t.TempDir())
	for name, args := range map[string]string{"1": "-share 1/2", "2": "", "rate": "-rates 9", "store": "-store grpc", "start": "-start 2031-01-01T00:00:00Z"} {
		o := mustParse(t, sharedLoad+"-share 2/2 "+args)
		trial := rig.Trial{Rate: o.rates[0], Elapsed: time.Second, Late: 100 * (o.share - 1)}
		for range 100 {
			trial.Times.Add(time.Duration(o.share) * 6 * time.Millisecond)
		}
		text, _ := json.Marshal(rig.Record{Plan: o.plan, Share: o.share, Trials: []rig.Trial{trial}})
		os.WriteFile(name, text, 0o600)
	}
	os.WriteFile("empty", nil, 0o600)
	os.WriteFile("other", []byte("{}"), 0o600)
	for files, want := range map[string]string{
		"2 1": "| 200 | 200 | 1 | 6.00 | 12.00 | 50.00% | ? |", "": "needs the file", "1": "2/2 is missing", "1 2 1": "both share 1",
		"1 rate": "different rates", "1 store": "different runs", "1 start": "different runs", "1 empty": "finished run", "other": "finished run",
	} {
		var out strings.Builder
		if err := merge(strings.Fields(files), &out); !strings.Contains(fmt.Sprint(&out, err), want) {
			t.Errorf("merge %s: %s, %v; want %q", files, &out, err, want)
		}
	}
}

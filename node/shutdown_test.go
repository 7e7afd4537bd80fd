package node

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"runtime/pprof"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	raftvfs "github.com/lni/vfs"

	"github.com/latchkey-db/latchkey/internal/test/freeport"
)

func TestShutdownOrder(t *testing.T) {
	var s shutdown
	var released []string
	for _, part := range []struct {
		at   stage
		name string
	}{{closePorts, "listeners"}, {closeDir, "directory"}, {closePorts, "probes"}, {closeMember, "member"}, {stopAPI, "API"}} {
		s.add(part.at, func() { released = append(released, part.name) })
	}
	s.addCloser(closeState, func() error { return io.ErrShortWrite })

	check(t, s.runThrough(stopAPI))
	if want := []string{"API"}; !slices.Equal(released, want) {
		t.Errorf("the first stage released %q, want %q", released, want)
	}
	if err := s.run(); !errors.Is(err, io.ErrShortWrite) {
		t.Errorf("got %v, want the error of the state", err)
	}
	if want := []string{"API", "probes", "listeners", "member", "directory"}; !slices.Equal(released, want) {
		t.Errorf("released %q, want %q", released, want)
	}
}

// leavesNoGoroutine runs fn, and waits until the goroutines that it has started have ended. They inherit its label.
func leavesNoGoroutine(t *testing.T, fn func()) {
	t.Helper()
	pprof.Do(t.Context(), pprof.Labels("test", t.Name()), func(context.Context) { fn() })
	until(t, "the node's goroutines to end", func() bool {
		var profile bytes.Buffer
		check(t, pprof.Lookup("goroutine").WriteTo(&profile, 1))
		return !strings.Contains(profile.String(), strconv.Quote(t.Name()))
	})
}

// Each case fails at a later step of the start.
func TestFailedStartReleasesItsParts(t *testing.T) {
	const dataDir = "/latchkey"
	for _, tc := range []struct {
		name, want string
		flags      []string
		// obstacle, unless empty, is a file that takes the place of a directory.
		obstacle string
		// waits gives the node a peer that never starts, and stops the node.
		waits bool
	}{
		{name: "tokens", flags: []string{"--auth-token=jwt,priv-key=/missing,sign-method=RS256"}, want: "--auth-token"},
		{name: "member", flags: []string{"--peer-crl-file=/missing"}, want: "/missing"},
		{name: "mesh", waits: true, want: ErrStopped.Error()},
		{name: "logs", obstacle: dataDir, want: "not a directory"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			addrs, err := freeport.Addrs(4)
			check(t, err)
			clients, metrics, peers := "http://"+addrs[0], "http://"+addrs[1], "http://"+addrs[2]
			members, stop := "n0="+peers, make(chan struct{})
			if tc.waits {
				members += ",n1=http://" + addrs[3]
				close(stop)
			}
			stateFS, raftFS := vfs.NewMem(), raftvfs.NewMem()
			if tc.obstacle != "" {
				f, err := raftFS.Create(tc.obstacle)
				check(t, err)
				check(t, f.Close())
			}
			c := parsed(t, append(tc.flags, "--name=n0", "--data-dir", dataDir, "--initial-cluster", members,
				"--listen-peer-urls", peers, "--initial-advertise-peer-urls", peers,
				"--listen-client-urls", clients, "--advertise-client-urls", clients, "--listen-metrics-urls", metrics)...)

			leavesNoGoroutine(t, func() {
				n, err := Start(Options{Config: c, StateFS: stateFS, RaftFS: raftFS, Stop: stop, Log: slog.New(slog.DiscardHandler)})
				if n != nil || err == nil || !strings.Contains(err.Error(), tc.want) {
					t.Fatalf("got a node: %t, and the error %v; want only an error with %q", n != nil, err, tc.want)
				}
			})
			for _, addr := range addrs {
				l, err := net.Listen("tcp", addr)
				check(t, err)
				check(t, l.Close())
			}
			lock, err := stateFS.Lock(stateFS.PathJoin(dataDir, "LOCK"))
			check(t, err)
			check(t, lock.Close())
		})
	}
}

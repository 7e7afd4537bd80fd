package peer

import (
	"bytes"
	"context"
	"log/slog"
	"net"
	"slices"
	"sync/atomic"
	"testing"
)

func TestOnlyTheGuestAtTheAddedURLJoins(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	added := []string{"http://" + l.Addr().String()}
	var admitted atomic.Int64
	n := start(t, func(c *Config) {
		c.ClusterID = func() uint64 { return 7 }
		c.Expects = func(_ context.Context, j Joining) error {
			if !slices.Equal(j.PeerURLs, added) {
				return ErrBarred
			}
			return nil
		}
		c.Join = func(context.Context, Joining) ([]byte, error) {
			admitted.Add(1)
			return []byte("the secret"), nil
		}
	})
	member := []string{"http://" + n.doors[1].Addr().String()}
	newGuest := func(urls []string) *Guest {
		g, err := NewGuest(Config{Timeout: testTimeout, Log: slog.New(slog.DiscardHandler)}, Joining{PeerURLs: urls, DataDirID: "disk"})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(g.Close)
		return g
	}
	guest := newGuest(added)
	if err := guest.Serve(l, nil); err != nil {
		t.Fatal(err)
	}
	for name, urls := range map[string][]string{"was not added": nil, "does not serve the URL": added} {
		if _, err := newGuest(urls).Join(t.Context(), member); err == nil || admitted.Load() > 0 {
			t.Errorf("a node that %s was admitted", name)
		}
	}
	for _, node := range []uint64{0, 2} {
		cfg := guest.guestConfig()
		cfg.Node, cfg.ClusterID, cfg.URLs = node, func() uint64 { return 0 }, func(uint64) []string { return member }
		m := New(cfg)
		if _, err := m.open(t.Context(), greeting{To: min(node, 1), Purpose: carriesCalls, Join: &guest.request}); err == nil {
			t.Errorf("a guest opened a stream as node %d", node)
		}
		m.Close()
	}
	if seen, _, err := Join(t.Context(), guest.guestConfig(), member, guest.request); err != nil || bytes.Contains(seen, []byte("the secret")) {
		t.Errorf("a repeated request got %q, %v", seen, err)
	}
	if got, err := guest.Join(t.Context(), member); err != nil || string(got) != "the secret" {
		t.Errorf("the guest got %q, %v", got, err)
	}
}

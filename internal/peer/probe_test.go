package peer

import (
	"context"
	"errors"
	"log/slog"
	"testing"
)

func TestProbeAndGreet(t *testing.T) {
	n := start(t, func(c *Config) {
		cluster := c.Node - 1 // node 1 has none
		c.ClusterID = func() uint64 { return cluster }
		c.Keys = func() []Key { return []Key{{Peer: c.Secret, Join: []byte("token"), Current: true, Valid: t.Context()}} }
		c.Admit = func(h Hello) error {
			if h.Node != 4 {
				return ErrBarred
			}
			return nil
		}
	})
	n.doors[3].shut(true)
	urls := func(node uint64) []string {
		return []string{"http://" + n.doors[3].Addr().String(), "http://" + n.doors[node].Addr().String()}
	}
	cfg := Config{Secret: []byte("token"), Node: 4, Timeout: testTimeout, Log: slog.New(slog.DiscardHandler)}
	for _, test := range []struct {
		cluster uint64
		want    Probed
	}{{NoCluster, Probed{1, false}}, {NoCluster, Probed{2, true}}, {1, Probed{2, false}}} {
		if got, err := Probe(t.Context(), cfg, urls(test.want.Node), test.cluster); err != nil || got != test.want {
			t.Errorf("as cluster %x: %+v, %v; want %+v", test.cluster, got, err, test.want)
		}
	}
	var refused *RefusedError
	if _, err := Probe(t.Context(), cfg, urls(3), NoCluster); err == nil || errors.As(err, &refused) {
		t.Errorf("a peer that is down: %v", err)
	}
	cfg.Secret = []byte("secret")
	if _, err := Probe(t.Context(), cfg, urls(2), NoCluster); !errors.As(err, &refused) || refused.Proved {
		t.Errorf("another join secret: %v", err)
	}
	if h, err := Greet(t.Context(), cfg, urls(2), 2); err != nil || h.Cluster != 1 {
		t.Errorf("a member: %+v, %v", h, err)
	}
	cfg.Node = 5
	if _, err := Greet(t.Context(), cfg, urls(2), 2); !errors.As(err, &refused) || refused.Kind != RefusedBarred {
		t.Errorf("a barred node: %v", err)
	}
}

func TestGreetKeepsTheStreamOfCalls(t *testing.T) {
	n := start(t, nil)
	called, arrived, greeted := n.meshes[2], make(chan struct{}), make(chan struct{})
	called.Handle(func(ctx context.Context, _ uint64, request []byte) []byte {
		close(arrived)
		select {
		case <-greeted:
		case <-ctx.Done():
		}
		return request
	})
	result := make(chan error, 1)
	go func() {
		_, err := n.meshes[1].Call(t.Context(), 2, []byte("in flight"))
		result <- err
	}()
	<-arrived
	cfg := n.meshes[1].cfg
	if _, err := Greet(t.Context(), cfg, cfg.URLs(2), 2); err != nil {
		t.Fatal(err)
	}
	until(t, "the end of the probe's connection", func() bool {
		called.mu.Lock()
		defer called.mu.Unlock()
		return called.inbound[1] < 2
	})
	close(greeted)
	if err := <-result; err != nil {
		t.Errorf("a call during a probe: %v", err)
	}
}

//go:build integration

package releases_test

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/latchkey-db/latchkey/internal/test/freeport"
	"github.com/latchkey-db/latchkey/internal/test/releases"
	"github.com/latchkey-db/latchkey/node"
	"github.com/latchkey-db/latchkey/node/config"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// running is an archived cluster whose nodes run in this process.
type running struct {
	nodes []*node.Node
	// clients has one client for each node.
	clients []*clientv3.Client
}

// start starts all nodes of a cluster.
func start(ctx context.Context, t *testing.T, c *releases.Cluster) *running {
	t.Helper()
	return startFrom(ctx, t, c, 0)
}

// startFrom starts the nodes from an index on. They listen on free ports, and dial those instead of the recorded ones.
func startFrom(ctx context.Context, t *testing.T, c *releases.Cluster, first int) *running {
	t.Helper()
	peers, err := freeport.Addrs(len(c.PeerURLs))
	check(t, err)
	redirect := func(url string) string { return "http://" + peers[slices.Index(c.PeerURLs, url)] }
	var options []node.Options
	for i := first; i < len(peers); i++ {
		cfg, err := config.Parse(append(c.Args(i),
			"--listen-peer-urls", "http://"+peers[i], "--heartbeat-interval", "50", "--election-timeout", "500"), nil)
		check(t, err)
		l, err := net.Listen("tcp", "127.0.0.1:0")
		check(t, err)
		options = append(options, node.Options{
			Config: cfg, Listeners: []net.Listener{l}, RedirectPeers: redirect, Stop: ctx.Done(),
			Log: slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn})).With(slog.String("name", cfg.Name)),
		})
	}
	r := &running{nodes: make([]*node.Node, len(options))}
	t.Cleanup(func() { r.stop(t) })
	errs := make([]error, len(options))
	var starting sync.WaitGroup
	for i, o := range options {
		starting.Go(func() {
			var n *node.Node
			if n, errs[i] = node.Start(o); errs[i] == nil {
				r.nodes[i] = n
			}
		})
	}
	starting.Wait()
	check(t, errors.Join(errs...))
	for _, n := range r.nodes {
		client, err := clientv3.New(clientv3.Config{Endpoints: []string{n.Addrs()[0].String()}, Logger: zap.NewNop()})
		check(t, err)
		r.clients = append(r.clients, client)
	}
	return r
}

// stop stops all nodes concurrently. It is idempotent.
func (r *running) stop(t *testing.T) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for _, client := range r.clients {
		_ = client.Close()
	}
	var stopping sync.WaitGroup
	for _, n := range r.nodes {
		if n == nil {
			continue
		}
		stopping.Go(func() {
			if err := n.Stop(ctx); err != nil {
				t.Error(err)
			}
		})
	}
	stopping.Wait()
	*r = running{}
}

//go:build integration

package releases_test

import (
	"errors"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"testing"

	"google.golang.org/grpc"

	"github.com/latchkey-db/latchkey/internal/test/freeport"
	"github.com/latchkey-db/latchkey/internal/test/releases"
	"github.com/latchkey-db/latchkey/node"
	"github.com/latchkey-db/latchkey/node/config"
	"github.com/latchkey-db/latchkey/node/member"
)

// The first release cannot open a converted directory, so a refusal must precede the conversion.
func TestRefusedUpgradeConvertsNothing(t *testing.T) {
	for name, hold := range map[string]bool{"a held version": true, "a running peer": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := releases.Unpack(t, firstRelease+"-3nodes-4shards-stopped")
			addrs, err := freeport.Addrs(3)
			check(t, err)
			args := append(c.Args(0), "--listen-peer-urls", "http://"+addrs[0], "--listen-client-urls", "http://"+addrs[1], "--advertise-client-urls", "http://"+addrs[1])
			if hold {
				args = append(args, "--hold-cluster-version")
			} else {
				l, err := net.Listen("tcp", addrs[2])
				check(t, err)
				peer := grpc.NewServer() // the first release's peers speak gRPC
				go func() { _ = peer.Serve(l) }()
				defer peer.Stop()
			}
			cfg, err := config.Parse(args, nil)
			check(t, err)
			identity := filepath.Join(c.DataDir(0), "node.json")
			before, err := os.ReadFile(identity)
			check(t, err)
			_, err = node.Start(node.Options{
				Config: cfg, Log: slog.New(slog.DiscardHandler), Stop: t.Context().Done(),
				RedirectPeers: func(string) string { return "http://" + addrs[2] },
			})
			if !errors.Is(err, member.ErrOldCluster) {
				t.Errorf("got %v, want %v", err, member.ErrOldCluster)
			}
			after, err := os.ReadFile(identity)
			check(t, err)
			wantEqual(t, "the identity", string(before), string(after))
		})
	}
}

//go:build integration

package node

import (
	"crypto/tls"
	"encoding/pem"
	"log/slog"
	"net"
	"path/filepath"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/internal/peer"
	"github.com/latchkey-db/latchkey/internal/test/testcert"
	"github.com/latchkey-db/latchkey/node/identity"
)

// The steps of docs/operate/security.md. After each changed file, all nodes can open new connections to each other.
// Only the last step may close the connections from before, which have the old CA's certificates.
func TestAuthorityRotation(t *testing.T) {
	t.Parallel()
	c, dir, old, next := newCluster(t, 3, secretToken), t.TempDir(), testcert.NewAuthority(t, "old"), testcert.NewAuthority(t, "next")
	trust := func(m *machine, authorities ...*testcert.Authority) {
		var bundle []byte
		for _, a := range authorities {
			bundle = append(bundle, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: a.Cert.Raw})...)
		}
		testcert.Write(t, filepath.Join(dir, m.name+".ca"), bundle)
	}
	c.secured(func(m *machine) []string {
		pair := filepath.Join(dir, m.name)
		trust(m, old)
		testcert.WritePair(t, pair, old.Issue(m.name, 2*time.Hour))
		return []string{"--peer-cert-file", pair + ".pem", "--peer-key-file", pair + ".key", "--peer-trusted-ca-file", pair + ".ca"}
	})
	c.start(c.machines...)
	connect := func(dialing func(net.Conn, string) (*tls.Conn, error), to *machine) error {
		cfg := peer.Config{Secret: []byte(identity.PeerSecret("secret", "")), TLS: dialing, Log: slog.New(slog.DiscardHandler), Timeout: 10 * time.Second}
		_, err := peer.Probe(t.Context(), cfg, []string{"https://" + to.peers}, peer.NoCluster)
		return err
	}
	first, second := c.machines[0], c.machines[1]
	until(t, "a link", func() bool { return first.node.mesh.Reached(second.idOf()) })
	began := time.Now()
	for i, step := range []func(*machine){
		func(m *machine) { trust(m, old, next) },
		func(m *machine) { testcert.WritePair(t, filepath.Join(dir, m.name), next.Issue(m.name, 2*time.Hour)) },
		func(m *machine) { trust(m, next) },
	} {
		took := time.Since(began)
		if age, ok := first.node.mesh.ReachedFor(second.idOf()); !ok || age < took {
			t.Errorf("a connection was closed before step %d", i+1)
		}
		for _, m := range c.machines {
			step(m)
			for _, other := range c.machines {
				check(t, connect(m.node.peerTLS.Dialing, other))
				check(t, connect(other.node.peerTLS.Dialing, m))
			}
		}
	}
	for _, a := range []*testcert.Authority{old, next} {
		client := &tls.Config{RootCAs: next.Pool(), ServerName: "127.0.0.1", Certificates: []tls.Certificate{a.Issue("node", 2*time.Hour)}}
		if err := connect(func(conn net.Conn, _ string) (*tls.Conn, error) { return tls.Client(conn, client), nil }, first); (err == nil) != (a == next) {
			t.Errorf("a certificate of the %s CA: %v", a.Cert.Subject.CommonName, err)
		}
	}
}

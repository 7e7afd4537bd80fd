//go:build integration

package node

import (
	"path/filepath"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/latchkey-db/latchkey/internal/test/testcert"
)

func TestRevocationClosesAClientsConnection(t *testing.T) {
	t.Parallel()
	list := filepath.Join(t.TempDir(), "crl")
	testcert.NewAuthority(t, "ca").Revoke(list)
	g := startGuarded(t, "--client-crl-file", list)
	leaked := g.CA.Issue("root", 2*time.Hour)
	conn, err := grpc.NewClient(g.secure, grpc.WithTransportCredentials(credentials.NewTLS(g.Client(leaked))))
	check(t, err)
	defer conn.Close()
	put := func() error {
		_, err := pb.NewKVClient(conn).Put(t.Context(), &pb.PutRequest{Key: []byte("k")})
		return err
	}
	check(t, put())
	healthy := g.dial("root")
	lease, err := pb.NewLeaseClient(healthy).LeaseGrant(t.Context(), &pb.LeaseGrantRequest{TTL: 600})
	check(t, err)
	renewals, err := pb.NewLeaseClient(healthy).LeaseKeepAlive(t.Context())
	check(t, err)

	g.CA.Revoke(list, leaked)
	until(t, "a failed write", func() bool { return put() != nil })
	check(t, renewals.Send(&pb.LeaseKeepAliveRequest{ID: lease.ID}))
	_, err = renewals.Recv()
	check(t, err)
}

func TestCheckFailsWhileARevocationListIsUnusable(t *testing.T) {
	t.Parallel()
	list := filepath.Join(t.TempDir(), "crl")
	testcert.NewAuthority(t, "ca").Revoke(list)
	g := startGuarded(t, "--client-crl-file", list)
	c := &cluster{t: t, machines: []*machine{{node: g.node}}}
	testcert.Write(t, list, []byte("not a list"))
	c.finds(false, "ignores a changed TLS file for clients")
	g.CA.Revoke(list)
	c.finds(true)
}

// The revoked node has no list itself, so the others must close both the accepted and the dialed connections.
func TestRevocationClosesAPeersConnections(t *testing.T) {
	t.Parallel()
	c, f := newCluster(t, 3, secretToken), testcert.NewFiles(t)
	first, second, revoked := c.machines[0], c.machines[1], c.machines[2]
	leaked := f.CA.Issue("leaked", 2*time.Hour)
	testcert.WritePair(t, f.Path("leaked"), leaked)
	f.CA.Revoke(f.Path("crl"))
	c.secured(func(m *machine) []string {
		if m == revoked {
			return []string{"--peer-trusted-ca-file", f.Path("ca.pem"), "--peer-cert-file", f.Path("leaked.pem"), "--peer-key-file", f.Path("leaked.key")}
		}
		return []string{
			"--peer-trusted-ca-file", f.Path("ca.pem"), "--peer-cert-file", f.Path("server.pem"), "--peer-key-file", f.Path("server.key"),
			"--peer-crl-file", f.Path("crl"),
		}
	})
	c.start(c.machines...)
	linked := func(a, b *machine) bool { return a.node.mesh.Reached(b.idOf()) }
	until(t, "links", func() bool { return linked(first, revoked) && linked(revoked, first) && linked(first, second) })

	f.CA.Revoke(f.Path("crl"), leaked)
	until(t, "the revoked node's isolation", func() bool {
		return !linked(first, revoked) && !linked(second, revoked) && !linked(revoked, first) && !linked(revoked, second)
	})
	until(t, "a link between the others", func() bool { return linked(first, second) })
}

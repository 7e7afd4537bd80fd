//go:build integration

package node

import (
	"crypto/x509"
	"errors"
	"io"
	"net"
	"regexp"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/latchkey-db/latchkey/internal/test/testcert"
)

// tlsCluster is a cluster with peer TLS. Its files include the certificates "elsewhere", which names
// another address, and "serving", which does not allow client authentication.
type tlsCluster struct {
	*cluster
	*testcert.Files
}

func newTLSCluster(t *testing.T, size int) tlsCluster {
	t.Helper()
	c := tlsCluster{newCluster(t, size), testcert.NewFiles(t)}
	testcert.WritePair(t, c.Path("elsewhere"), c.CA.Reissue(func(c *x509.Certificate) { c.DNSNames, c.IPAddresses = nil, []net.IP{{192, 0, 2, 1}} }))
	testcert.WritePair(t, c.Path("serving"), c.CA.Reissue(func(c *x509.Certificate) { c.ExtKeyUsage = c.ExtKeyUsage[:1] }))
	c.secured(c.tlsFlags)
	return c
}

func (c tlsCluster) tlsFlags(*machine) []string {
	return []string{"--peer-cert-file", c.Path("server.pem"), "--peer-key-file", c.Path("server.key"), "--peer-trusted-ca-file", c.Path("ca.pem")}
}

// showing returns the flags for a node's outgoing certificate.
func (c tlsCluster) showing(name string) []string {
	return []string{"--peer-client-cert-file", c.Path(name + ".pem"), "--peer-client-key-file", c.Path(name + ".key")}
}

// awaitRejection starts a node and stops it when a log has the text. The node must not exit by itself.
func (c tlsCluster) awaitRejection(m *machine, log *transcript, text string, flags ...string) {
	c.t.Helper()
	stop, ended := make(chan struct{}), make(chan error, 1)
	go func() { ended <- m.launch(stop, flags...) }()
	until(c.t, text, func() bool { return log.contains(text) || len(ended) > 0 })
	close(stop)
	if err := <-ended; err != nil && !errors.Is(err, ErrStopped) || !log.contains(text) {
		c.t.Fatalf("the rejected node's start returned %v", err)
	}
	c.stop(m) // a restarted node begins to serve without a quorum
}

const addressRefusal = "its certificate does not name 127.0.0.1"

func TestNewClusterChecksPeerAddresses(t *testing.T) {
	t.Parallel()
	c := newTLSCluster(t, 3)
	first, odd := c.machines[0], c.machines[2]
	c.start(c.machines[:2]...)
	c.awaitRejection(odd, &odd.log, addressRefusal, c.showing("elsewhere")...)
	c.awaitRejection(odd, &first.log, "incompatible key usage", c.showing("serving")...)
	c.start(odd) // the rejections left no objection in its directory

	c.stop(c.machines...)
	for _, m := range c.machines {
		m.flags = append(append(m.flags, c.showing("elsewhere")...), "--peer-skip-client-san-verification")
	}
	c.start(c.machines...)
	c.put("k", "1")
}

// predateAddressCheck makes a stopped node's identity that of an earlier release.
func predateAddressCheck(t *testing.T, m *machine) {
	t.Helper()
	path := "/" + m.name + "/node.json"
	f, err := m.state.Open(path)
	check(t, err)
	identity, err := io.ReadAll(f)
	check(t, errors.Join(err, f.Close()))
	f, err = m.state.Create(path, vfs.WriteCategoryUnspecified)
	check(t, err)
	_, err = f.Write(regexp.MustCompile(`"checks_addresses": true,|,\s*"checksum": "\w+"`).ReplaceAll(identity, nil))
	check(t, errors.Join(err, f.Close()))
}

func TestUpgradedClusterWarnsOfPeerAddresses(t *testing.T) {
	t.Parallel()
	c := newTLSCluster(t, 3)
	old, late := c.machines[:2], c.machines[2]
	c.start(old...)
	c.stop(old...)
	for _, m := range old {
		predateAddressCheck(t, m)
	}
	for _, m := range c.machines {
		m.flags = append(m.flags, c.showing("elsewhere")...)
	}
	c.start(old...)
	c.start(late)
	c.put("k", "1")
	until(t, "a warning", func() bool { return old[0].log.contains("admitted a peer whose certificate does not name its address") })
	if !old[0].log.contains("created by an earlier release") || late.node.storage.dir.Identity().ChecksAddresses {
		t.Errorf("no warning at startup, or the late node enforces the check: %+v", late.node.storage.dir.Identity())
	}
	c.stop(c.machines...)
	stop, ended := make(chan struct{}), make(chan error)
	go func() { ended <- old[0].launch(stop, "--peer-verify-client-san") }()
	c.awaitRejection(late, &late.log, addressRefusal)
	close(stop)
	if err := <-ended; err != nil && !errors.Is(err, ErrStopped) {
		t.Error(err)
	}
}

func TestJoinerAdoptsTheAddressCheck(t *testing.T) {
	t.Parallel()
	for _, checks := range []bool{true, false} {
		c := newTLSCluster(t, 1)
		first := c.machines[0]
		c.start(first)
		if !checks {
			c.stop(first)
			predateAddressCheck(t, first)
			c.start(first)
		}
		m, id := c.add("second", true)
		for i, flag := range m.flags {
			m.flags[i] = strings.ReplaceAll(flag, "http://", "https://")
		}
		m.flags = append(m.flags, c.tlsFlags(m)...)
		check(t, c.service().UpdateMember(t.Context(), id, []string{"https://" + m.peers}))
		if checks {
			c.awaitRejection(m, &m.log, addressRefusal, c.showing("elsewhere")...)
		}
		c.start(m)
		if got := m.node.storage.dir.Identity().ChecksAddresses; got != checks {
			t.Errorf("the joiner checks addresses: %t, want %t", got, checks)
		}
	}
}

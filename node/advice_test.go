//go:build integration

package node

import (
	"slices"
	"strings"
	"testing"

	"github.com/latchkey-db/latchkey/internal/test/freeport"
)

func (m *machine) awaitLog(t *testing.T, text string) {
	t.Helper()
	until(t, text, func() bool { return m.log.contains(text) })
}

// relocate gives a machine a new peer address for its next start.
func (m *machine) relocate(t *testing.T) (url string) {
	t.Helper()
	addrs, err := freeport.Addrs(1)
	check(t, err)
	m.flags = append(m.flags, "--listen-peer-urls", "http://"+addrs[0])
	return "http://" + addrs[0]
}

// This follows "Change all addresses" in docs/operate/membership.md.
func TestChangeAllAddresses(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, "--initial-splits=m")
	c.start(c.machines...)
	c.put("a", "before")
	for _, m := range c.machines {
		urls := []string{m.relocate(t)}
		until(t, "the update", func() bool { return c.service().UpdateMember(t.Context(), m.idOf(), urls) == nil })
		for _, other := range c.machines {
			until(t, "the new URL", func() bool { return slices.Equal(other.node.member.Roster.URLs(m.idOf()), urls) })
		}
	}
	c.stop(c.machines...)
	c.start(c.machines...)
	c.put("z", "after")
	c.holds("a", "before")
}

func TestMovedNodeLogsItsRegisteredURL(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 2)
	c.start(c.machines...)
	m := c.machines[1]
	c.stop(m)
	m.relocate(t)
	_, stop := c.begin(m)
	defer stop()
	m.awaitLog(t, "nodes=2 registered_peer_urls=[http://"+m.peers+"]")
}

func TestWrongPeerSchemeIsNamed(t *testing.T) {
	c := newTLSCluster(t, 2)
	secure, plain := c.machines[0], c.machines[1]
	for i, flag := range plain.flags {
		plain.flags[i] = strings.ReplaceAll(flag, "https://", "http://")
	}
	_, stop := c.begin(c.machines...)
	defer stop()
	secure.awaitLog(t, "a peer connected with http://")
	plain.awaitLog(t, "a peer connected with https://")
}

// The peer is down at first, and that message must not hide the later one.
func TestMissingPeerCAIsNamed(t *testing.T) {
	c := newTLSCluster(t, 2)
	first, late := c.machines[0], c.machines[1]
	first.flags = append(first.flags, "--peer-trusted-ca-file=", "--peer-client-cert-auth=false")
	_, stop := c.begin(first)
	defer stop()
	first.awaitLog(t, "connection refused")
	_, stopLate := c.begin(late)
	defer stopLate()
	first.awaitLog(t, "certificate in --peer-trusted-ca-file")
	late.awaitLog(t, "a peer rejected this node's certificate")
}

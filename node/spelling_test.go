//go:build integration

package node

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/latchkey-db/latchkey/system"
)

// respelled writes each loopback address of a text in its IPv4-mapped form, which needs no IPv6 on the machine.
func respelled(text string) string { return strings.ReplaceAll(text, "127.0.0.1", "[::ffff:7f00:1]") }

func TestSpellingsOfAPeerAddress(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1)
	first := c.machines[0]
	firstURL := "http://" + first.peers
	c.start(first)
	s := c.service()
	if _, err := s.AddMember(t.Context(), []string{respelled(firstURL)}, true); !errors.Is(err, system.ErrPeerURLExists) {
		t.Fatalf("adding a member at another member's address: %v", err)
	}
	m, id := c.add("second", true)
	if err := s.UpdateMember(t.Context(), id, []string{respelled(firstURL)}); !errors.Is(err, system.ErrPeerURLExists) {
		t.Fatalf("moving a member to another member's address: %v", err)
	}
	if err := s.UpdateMember(t.Context(), 1, []string{respelled(firstURL)}); !errors.Is(err, system.ErrNotMember) {
		t.Errorf("moving an unknown member: %v", err)
	}

	// A member may get another spelling of its own address. Its node joins with the first one, and lists
	// the other member in the second.
	recorded := []string{respelled("http://" + m.peers)}
	check(t, s.UpdateMember(t.Context(), id, recorded))
	list := slices.Index(m.flags, "--initial-cluster") + 1
	m.flags[list] = strings.Replace(m.flags[list], firstURL, respelled(firstURL), 1)
	c.start(m)
	if got := s.State().Nodes[id].PeerURLs; m.idOf() != id || !slices.Equal(got, recorded) {
		t.Errorf("the node joined as %x at %v, want %x at %v", m.idOf(), got, id, recorded)
	}
}

// A node proves a token when it joins, or else that it listens at the member's address.
func TestJoinWithAnotherSpelling(t *testing.T) {
	t.Parallel()
	for _, token := range []string{"etcd-cluster", "secret"} {
		c := newCluster(t, 1, "--initial-cluster-token", token)
		c.start(c.machines...)
		m, id := c.add("second", true)
		list := m.flags[slices.Index(m.flags, "--initial-cluster")+1]
		check(t, m.launch(nil, "--initial-cluster-token", token,
			"--initial-cluster", respelled(list), "--initial-advertise-peer-urls", respelled("http://"+m.peers)))
		if m.idOf() != id {
			t.Errorf("token %s: the node joined as %x, want %x", token, m.idOf(), id)
		}
	}
}

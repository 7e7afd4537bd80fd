package keyring

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/internal/test/peertest"
)

const publicToken = "public"

var errFault = errors.New("injected fault")

// openCluster is a cluster with the public token, whose steps a test runs one at a time.
type openCluster struct {
	t       *testing.T
	members []uint64
	disks   map[uint64]datadir.Keyring
	rings   map[uint64]*Ring
	// fails says whether a call to a node, or a write to its disk, fails.
	fails func(node uint64) bool
}

func newOpenCluster(t *testing.T, members ...uint64) *openCluster {
	t.Helper()
	c := &openCluster{
		t: t, members: members, disks: make(map[uint64]datadir.Keyring), rings: make(map[uint64]*Ring), fails: func(uint64) bool { return false },
	}
	for _, node := range members {
		c.disks[node] = datadir.Keyring{Current: secretOf(publicToken)}
		c.restart(node, publicToken)
	}
	return c
}

func (c *openCluster) restart(node uint64, token string) {
	config := Config{
		Node: node, Stored: c.disks[node], Configured: []string{token}, Public: []datadir.Secret{secretOf(publicToken)},
		Report: func(error) {}, Log: slog.New(slog.DiscardHandler),
		Store: func(k datadir.Keyring) error {
			if c.fails(node) {
				return errFault
			}
			c.disks[node] = k
			return nil
		},
	}
	if token != publicToken {
		config.Offer = new(secretOf(token))
	}
	c.rings[node] = New(config)
}

func (c *openCluster) step(node uint64) error {
	r := c.rings[node]
	if !r.changing() && !r.replacing() {
		return nil
	}
	return r.step(c.t.Context(), Cluster{
		Name: func(node uint64) string { return fmt.Sprint("n", node) }, Timeout: time.Minute,
		Members: func(context.Context) ([]uint64, error) { return c.members, nil },
		Mesh: peertest.Mesh(func(ctx context.Context, node uint64, request []byte) ([]byte, error) {
			if c.fails(node) {
				return nil, errFault
			}
			response := peertest.Handle(ctx, c.rings[node], request)
			if bytes.Contains(response, []byte(c.rings[node].state.Load().wanted.Peer)) {
				c.t.Error("a response has the node's key in plain text")
			}
			return response, nil
		}),
	})
}

// settle runs all nodes to their end, and returns the one secret that they accept.
func (c *openCluster) settle() datadir.Secret {
	c.t.Helper()
	c.fails = func(uint64) bool { return false }
	for range 6 {
		for _, node := range c.members {
			_ = c.step(node) // a node may wait for the others
		}
	}
	want := c.disks[c.members[0]].Current
	for _, node := range c.members {
		if k := c.disks[node]; k.Current != want || len(k.Offered) > 0 || k.Closing {
			c.t.Fatalf("n%d has %+v, want only %v", node, k, want)
		}
	}
	if want.Peer == secretOf(publicToken).Peer {
		c.t.Fatal("the peer key is still public")
	}
	return want
}

func (c *openCluster) checkConnected() {
	c.t.Helper()
	for _, a := range c.members {
		for _, b := range c.members {
			own, other := c.disks[a], c.disks[b]
			if !slices.ContainsFunc(accepted(&own), func(s datadir.Secret) bool { return slices.Contains(accepted(&other), s) }) {
				c.t.Fatalf("n%d has %+v, and n%d has %+v", a, own, b, other)
			}
		}
	}
}

func TestReplacementSurvivesFaultsAndMemberChanges(t *testing.T) {
	secrets := make(map[string]bool)
	for seed := range uint64(100) {
		rng := rand.New(rand.NewPCG(seed, 0))
		c := newOpenCluster(t, 50, 51, 52)
		for added := uint64(49); added > 25; added-- {
			node, failing := c.members[rng.IntN(len(c.members))], uint64(45+rng.IntN(20))
			c.fails = func(node uint64) bool { return node == failing }
			switch action := rng.IntN(10); {
			case action == 0:
				c.restart(node, publicToken)
			case action == 1 && len(c.members) > 1:
				c.members = slices.DeleteFunc(slices.Clone(c.members), func(m uint64) bool { return m == node })
			case action == 2:
				k, err := c.rings[node].ForGuest()
				if err != nil {
					t.Fatalf("seed %d: a guest must wait: %v", seed, err)
				}
				c.members, c.disks[added] = slices.Concat([]uint64{added}, c.members), k
				c.restart(added, publicToken)
			default:
				_ = c.step(node) // a fault may fail it
			}
			c.checkConnected()
		}
		got := c.settle()
		if got.Join != publicToken || secrets[got.Peer] || len(c.disks[c.members[0]].Retired) > 0 {
			t.Fatalf("seed %d: the keyring is %+v", seed, c.disks[c.members[0]])
		}
		secrets[got.Peer] = true
	}
}

// A node of an older release does not respond. It must find the keyrings unchanged.
func TestReplacementStartsOnlyWithAllMembers(t *testing.T) {
	c := newOpenCluster(t, 0, 1, 2)
	c.fails = func(node uint64) bool { return node == 2 }
	for node := range uint64(2) {
		if err := c.step(node); err == nil || !strings.Contains(err.Error(), "n2 does not respond") {
			t.Errorf("n%d: %v", node, err)
		}
		if !c.disks[node].IsZero() || c.rings[node].Exposure() == nil {
			t.Errorf("n%d has %+v, and the exposure %v", node, c.disks[node], c.rings[node].Exposure())
		}
	}
	c.settle()
	c.restart(0, publicToken)
	if r := c.rings[0]; r.Exposure() != nil || r.Mismatch() != nil {
		t.Errorf("after a restart: %v, %v", r.Exposure(), r.Mismatch())
	}
}

func TestReplacementClosesNoConnection(t *testing.T) {
	c := newOpenCluster(t, 0, 1)
	_ = c.step(0) // it waits for n1
	keys := c.rings[0].Keys()
	c.settle()
	for _, k := range keys {
		if k.Valid.Err() != nil || !k.PublicJoin {
			t.Errorf("got the key %+v", k)
		}
	}
}

func TestTokenChangeDuringTheReplacement(t *testing.T) {
	for _, final := range []string{"secret", publicToken} {
		c := newOpenCluster(t, 0, 1)
		_ = c.step(0) // it has generated a key
		c.restart(1, "secret")
		_ = c.step(1) // it has stored its offer
		if sealed, err := c.rings[1].Propose(nil); sealed != nil || err != nil {
			t.Errorf("a node with a secret token proposes %q, %v", sealed, err)
		}
		c.restart(0, final)
		c.restart(1, final)
		if got := c.settle(); got.Join != final {
			t.Errorf("got %v, want the token %q", got, final)
		}
	}
}

package keyring

import (
	"context"
	"crypto/ecdh"
	"crypto/hpke"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/latchkey-db/latchkey/internal/datadir"
)

// A cluster with a public token replaces its peer key by a random one. See docs/design/public-tokens.md.

const proposalPurpose = "latchkey random peer key"

var proposalKEM = hpke.DHKEM(ecdh.X25519())

// proposal is a member's position on the random peer key.
type proposal struct {
	// Peer is the key that the member wants, or "" if it has none. Switched says that it accepts no other.
	Peer     string `json:"peer"`
	Switched bool   `json:"switched"`
}

func (r *Ring) publicPeer(s datadir.Secret) bool {
	return slices.ContainsFunc(r.c.Public, func(p datadir.Secret) bool { return p.Peer == s.Peer })
}

func (r *Ring) publicJoin(s datadir.Secret) bool {
	return slices.ContainsFunc(r.c.Public, func(p datadir.Secret) bool { return p.Join == s.Join })
}

// replacing reports whether the node keeps its public token, and has not switched to a random peer key yet.
func (r *Ring) replacing() bool {
	s := r.state.Load()
	return r.publicPeer(s.Current) && s.wanted.Join == s.Current.Join
}

// Exposure returns nil unless a member may still accept a public peer key. It then returns the latest obstacle.
func (r *Ring) Exposure() error {
	select {
	case <-r.closed:
		return nil
	default:
		return *r.obstacle.Load()
	}
}

// Closed is closed when Exposure returns nil.
func (r *Ring) Closed() <-chan struct{} { return r.closed }

// Propose returns the node's proposal, encrypted to a public key. It returns nil if the node wants a secret token.
func (r *Ring) Propose(publicKey []byte) ([]byte, error) {
	s := r.state.Load()
	if !r.publicJoin(s.wanted) {
		return nil, nil
	}
	key, err := proposalKEM.NewPublicKey(publicKey)
	if err != nil {
		return nil, fmt.Errorf("parse public key: %w", err)
	}
	plain, err := json.Marshal(r.proposalOf(s))
	if err != nil {
		return nil, fmt.Errorf("encode proposal: %w", err)
	}
	return hpke.Seal(key, hpke.HKDFSHA256(), hpke.AES256GCM(), []byte(proposalPurpose), plain)
}

func (r *Ring) proposalOf(s *state) proposal {
	if r.publicPeer(s.wanted) {
		return proposal{}
	}
	return proposal{Peer: s.wanted.Peer, Switched: s.wanted == s.Current}
}

// adopt makes the node want the random peer key that the members propose, or returns why it cannot choose one.
func (r *Ring) adopt(ctx context.Context, c Cluster) error {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	members, err := c.Members(ctx)
	if err != nil {
		return fmt.Errorf("read the members: %w", err)
	}
	proposals, obstacles := make([]proposal, len(members)), make([]string, len(members))
	var asking sync.WaitGroup
	for i, node := range members {
		asking.Go(func() { proposals[i], obstacles[i] = r.askProposal(ctx, c, node) })
	}
	asking.Wait()
	if err := joinObstacles(obstacles); err != nil {
		return err
	}
	at := slices.IndexFunc(proposals, func(p proposal) bool { return p.Switched })
	if at < 0 {
		at = slices.IndexFunc(proposals, func(p proposal) bool { return p.Peer != "" })
	}
	switch {
	case at >= 0:
		return r.want(proposals[at].Peer)
	case members[0] == r.c.Node:
		return r.want(rand.Text() + rand.Text())
	}
	return errors.New(c.Name(members[0]) + " has not generated a random secret yet")
}

// askProposal returns a member's proposal, or why it has given none.
func (r *Ring) askProposal(ctx context.Context, c Cluster, node uint64) (p proposal, obstacle string) {
	if node == r.c.Node {
		return r.proposalOf(r.state.Load()), ""
	}
	key, err := proposalKEM.GenerateKey()
	if err != nil {
		return p, err.Error()
	}
	sealed, err := proposeMethod.Call(ctx, c.Mesh, node, key.PublicKey().Bytes())
	if err != nil {
		return p, c.Name(node) + " does not respond or runs an older release"
	}
	plain, err := hpke.Open(key, hpke.HKDFSHA256(), hpke.AES256GCM(), []byte(proposalPurpose), sealed)
	if err != nil || json.Unmarshal(plain, &p) != nil {
		return p, c.Name(node) + " has another token"
	}
	return p, ""
}

// want stores a peer key as the latest offer, and then makes it the wanted one.
func (r *Ring) want(peerKey string) error {
	next := *r.state.Load()
	secret := datadir.Secret{Peer: peerKey, Join: next.wanted.Join}
	if secret == next.wanted {
		return nil
	}
	earlier := slices.DeleteFunc(slices.Clone(next.Offered), func(s datadir.Secret) bool { return s == secret })
	if len(earlier) >= maxOffered {
		return errTooMany
	}
	next.wanted, next.Offered = secret, append(earlier, secret)
	if err := r.c.Store(next.Keyring); err != nil {
		return err
	}
	r.state.Store(&next)
	return nil
}

package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/internal/peer"
)

// stance is a listed peer's position on this node's bootstrap.
type stance int

const (
	// abstains is for a peer that does not respond, or has another token.
	abstains stance = iota
	// undecided is for a peer that has a cluster, and failed before it said whether this node is a member.
	// It is also for a peer that rejects this node's address.
	undecided
	// agrees is for a peer that waits to form the same cluster.
	agrees
	// admits is for a peer whose cluster has this node as an initial member.
	admits
	// objects is for a peer that belongs to another cluster, or bars this node.
	objects
)

// probeResult is the result of probing one listed peer.
type probeResult struct {
	peer   datadir.Member
	stance stance
	// held and checksAddresses are from the peer's peer.Membership.
	held, checksAddresses bool
	// veto and clockAbove are too, if the peer agrees.
	veto       string
	clockAbove int64
	// objection is the error for the operator, if the peer objects.
	objection error
	// hasCluster says that the peer belongs to a cluster. failure is why the first handshake failed, or the peer rejected this node's address.
	hasCluster bool
	failure    error
}

func anyOf(results []probeResult, s stance) bool {
	return slices.ContainsFunc(results, func(r probeResult) bool { return r.stance == s })
}

// HasTwin reports whether the node at urls has this node's token and a cluster other than the given one.
func (g *Checker) HasTwin(ctx context.Context, urls []string, cluster uint64) bool {
	found, err := g.probe(ctx, urls, cluster)
	return err == nil && found.OtherCluster
}

// probe is peer.Probe with each join secret, until one fits.
func (g *Checker) probe(ctx context.Context, urls []string, cluster uint64) (found peer.Probed, err error) {
	cfg := g.mesh
	for _, secret := range g.secrets {
		cfg.Secret, cfg.Keys = []byte(secret), nil
		var refused *peer.RefusedError
		if found, err = peer.Probe(ctx, cfg, urls, cluster); !errors.As(err, &refused) || refused.Proved {
			break
		}
	}
	return found, err
}

// survey probes the peers concurrently. It waits for a result from each, unless one admits this node.
func (g *Checker) survey(ctx context.Context) []probeResult {
	ctx, cancel := context.WithCancel(ctx)
	results := make([]probeResult, len(g.peers))
	var pending, probing sync.WaitGroup
	pending.Add(len(g.peers))
	for i, m := range g.peers {
		probing.Go(func() {
			first := g.examine(ctx, m)
			pending.Done()
			results[i] = g.refresh(ctx, first)
			if results[i].stance == admits {
				cancel()
			}
		})
	}
	pending.Wait()
	cancel()
	probing.Wait()
	return results
}

// refresh probes a peer again until it admits this node or objects, or ctx ends. It returns the latest result.
// A silent peer makes a round long, and the other peers may start or stop meanwhile.
func (g *Checker) refresh(ctx context.Context, r probeResult) probeResult {
	for r.stance != admits && r.stance != objects {
		if !timing.Sleep(ctx, longestPause) {
			return r
		}
		// A probe that the end of the round interrupts says nothing about the peer.
		if next := g.examine(ctx, r.peer); next.stance != abstains || ctx.Err() == nil {
			r = next
		}
	}
	return r
}

// examine probes one peer and determines its stance.
func (g *Checker) examine(ctx context.Context, m datadir.Member) probeResult {
	const (
		foreign = "belongs to another cluster with the same token; "
		// A peer without a cluster ID may be new, or may not have replayed its log yet.
		sameList = "if that peer is new too, give all nodes the same --initial-cluster; otherwise, "
	)
	r := probeResult{peer: m, stance: abstains}
	found, err := g.probe(ctx, m.PeerURLs, peer.NoCluster)
	r.hasCluster, r.failure = found.OtherCluster, err
	if err != nil || found.Node == g.mesh.Node && !found.OtherCluster { // the address may lead back to this node
		return r
	}
	// Not m.ID: a member that joined has another ID than its URLs suggest.
	hello, err := peer.Greet(ctx, g.mesh, m.PeerURLs, found.Node)
	r.checksAddresses = hello.ChecksAddresses
	var refused *peer.RefusedError
	switch otherList := err == nil && hello.Initial != 0 && hello.Initial != g.digest; {
	case otherList && hello.Cluster == 0:
		r.objection = g.objection(m, "has other initial members; "+sameList)
	case otherList:
		r.objection = g.objection(m, "has other initial members; if this node is one of them, start it with the original --initial-cluster; otherwise, ")
	case err == nil && hello.Cluster != 0:
		r.stance = admits
	case err == nil && found.Node == m.ID:
		r.stance, r.held, r.veto, r.clockAbove = agrees, hello.Held, hello.Veto, hello.ClockAbove
	case !errors.As(err, &refused):
		if found.OtherCluster {
			r.stance = undecided
		}
	case refused.Kind == peer.RefusedAddress:
		r.stance, r.failure = undecided, refused
	case refused.Kind == peer.RefusedRemoved:
		r.objection = refused
	case refused.Kind == peer.RefusedBarred:
		r.objection = fmt.Errorf("%w: %w", ErrRefused, refused)
	case refused.Proved && !found.OtherCluster:
		r.objection = g.objection(m, foreign+sameList)
	case refused.Proved:
		r.objection = g.objection(m, foreign)
	case found.OtherCluster && !g.restored && g.publicToken: // the peer has replaced the public secret
		r.objection = g.objection(m, foreign+"if this node was its member with another data directory, put that directory back, or else remove the member; ")
	case found.OtherCluster || !g.restored: // the token is the same, but the secret is not
		r.objection = g.objection(m, foreign+"after a restore, stop all old nodes and restore every node from the same backup with the same flags; "+
			"if that peer is new too, check that the tokens do not differ in a trailing newline; otherwise, ")
	}
	if r.objection != nil {
		r.stance = objects
	}
	return r
}

// objection returns the error for a peer of another cluster. The instructions for joining follow the reason.
func (g *Checker) objection(m datadir.Member, reason string) error {
	directory := ""
	if g.restored {
		directory = "an empty data directory, "
	}
	return fmt.Errorf("%w: cannot create a cluster: %s at %s %sto join that cluster, run etcdctl member add for one node at a time, "+
		"and start the node with %sthe printed --initial-cluster and --initial-cluster-state=existing",
		ErrRefused, m.Name, strings.Join(m.PeerURLs, ","), reason, directory)
}

package peer

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"golang.org/x/net/http2"
)

// NoCluster is the cluster ID that a node without a cluster passes to Probe. IDs are random, so no cluster has it.
const NoCluster = math.MaxUint64

// Probed is what Probe learns about a peer.
type Probed struct {
	// Node is the peer's ID.
	Node uint64
	// OtherCluster reports whether the peer has a cluster, and one with another ID than the caller's.
	OtherCluster bool
}

// Probe asks the peer at urls whether it has a cluster other than the given one. cfg.Secret is the
// secret of a join request. If the peer has another one, the error is a RefusedError that is not
// Proved.
//
// Probe must also detect a cluster of an old release, which has no probe request. So it is a
// handshake that every release rejects, in one of two ways: checkGreeting compares the cluster IDs first,
// and then finds that the caller expected no node.
func Probe(ctx context.Context, cfg Config, urls []string, cluster uint64) (Probed, error) {
	cfg.Node, cfg.Membership = 0, nil
	var seen decision
	err := visit(ctx, cfg, urls, cluster, greeting{Purpose: carriesCalls, seen: &seen})
	if seen.Refused == "" {
		return Probed{}, err
	}
	return Probed{Node: seen.Node, OtherCluster: seen.Refused == RefusedCluster}, nil
}

// Greet connects to a peer as cfg.Node, which has no cluster yet, and returns the peer's Hello. If
// the peer does not admit the node, the error is a RefusedError.
func Greet(ctx context.Context, cfg Config, urls []string, node uint64) (Hello, error) {
	var seen decision
	err := visit(ctx, cfg, urls, 0, greeting{To: node, Purpose: carriesCalls, Probe: true, seen: &seen})
	return seen.Hello, err
}

// visit completes one handshake, at the first URL where the peer decides on it, and closes the connection.
func visit(ctx context.Context, cfg Config, urls []string, cluster uint64, g greeting) error {
	cfg.ClusterID = func() uint64 { return cluster }
	cfg.Admit = func(Hello) error { return nil }
	m := New(cfg)
	defer m.Close()
	var errs error
	for _, u := range urls {
		ch, err := m.openAt(ctx, u, g)
		if err == nil {
			ch.close()
			return nil
		}
		if g.seen.Refused != "" {
			return err
		}
		errs = errors.Join(errs, fmt.Errorf("%s: %w", u, err))
	}
	if errs == nil {
		return errUnknown
	}
	return errs
}

// RunsFirstRelease reports whether the peer at urls runs release 0.1, whose protocol was gRPC. Such a peer begins with
// an HTTP/2 SETTINGS frame, while later releases wait for the caller. The call takes until ctx ends if the peer is silent.
func RunsFirstRelease(ctx context.Context, cfg Config, urls []string) bool {
	m := New(cfg)
	defer m.Close()
	return slices.ContainsFunc(urls, func(u string) bool {
		e, err := m.resolve(ctx, u, false)
		if err != nil {
			return false
		}
		conn, err := m.dial(ctx, e)
		if err != nil {
			return false
		}
		defer func() { _ = conn.Close() }()
		release := bound(ctx, conn)
		defer release()
		header, err := http2.ReadFrameHeader(conn)
		return err == nil && header.Type == http2.FrameSettings && header.StreamID == 0
	})
}

package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/datadir"
)

// ErrInitial is a cluster's response to the join request of an initial member that has never started.
var ErrInitial = errors.New("bootstrap: this node is an initial member")

var errRemoved = errors.New("it has no cluster, and a removed node creates none; to start over, empty this node's data directory")

// thisNode names the node among its peers in the log.
const thisNode = "this node"

// Finding is the result of probing a peer.
type Finding struct {
	// HasCluster says that the peer belongs to a cluster.
	HasCluster bool
	// Mismatch is nil if the peer has responded, has the same initial members, and accepts this node as one of them.
	Mismatch error
	// Veto is why the peer lets no empty cluster be created, or "".
	Veto string
}

// Search decides how a node with --initial-cluster-state=auto starts. See docs/design/joining.md.
type Search struct {
	// Peers are the listed nodes except this one.
	Peers []datadir.Member
	// Callers, unless nil, yields unlisted members of a cluster that have called this node. They count as peers.
	Callers <-chan datadir.Member
	// Veto, unless nil, returns why this node lets no empty cluster be created, or "". It is polled.
	Veto func() (string, error)
	// Removed says that the node was a member, and so may only join.
	Removed bool
	// Probe and Join send one request. They are called concurrently for different peers.
	Probe func(context.Context, datadir.Member) Finding
	Join  func(context.Context, datadir.Member) (datadir.Identity, error)
	Log   *slog.Logger
}

// attempt is the result of probing a peer and, if it has a cluster, asking it to join.
type attempt struct {
	peer string
	// decided ends the search, with admitted as its result.
	decided  bool
	admitted *datadir.Identity
	// obstacle is nil if the peer waits to create the same cluster.
	obstacle error
}

// Run returns the identity under which a cluster has admitted the node, or nil if the node is to start as an
// initial member. It fails only if Veto does or ctx ends.
func (s *Search) Run(ctx context.Context) (admitted *datadir.Identity, err error) {
	var trying sync.WaitGroup
	defer trying.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	attempts, obstacles := make(chan attempt), make(map[string]string)
	started := make(map[string]bool)
	add := func(p datadir.Member) {
		if !started[p.Name] {
			started[p.Name], obstacles[p.Name] = true, "no response yet"
			trying.Go(func() { s.repeat(ctx, p, attempts) }) // so that a silent peer delays no other
		}
	}
	for _, p := range s.Peers {
		add(p)
	}
	report := time.NewTimer(4 * longestPause)
	defer report.Stop()
	for {
		var poll <-chan time.Time
		if s.Veto != nil {
			poll = time.After(longestPause / 5)
			if obstacles[thisNode], err = s.Veto(); err != nil {
				return nil, err
			}
			if obstacles[thisNode] == "" {
				delete(obstacles, thisNode)
			}
		}
		if len(obstacles) == 0 && !s.Removed {
			return admitted, nil
		}
		select {
		case <-poll:
		case p := <-s.Callers:
			add(p)
		case a := <-attempts:
			if a.decided {
				return a.admitted, nil
			}
			delete(obstacles, a.peer)
			if a.obstacle != nil {
				obstacles[a.peer] = a.obstacle.Error()
			}
		case <-report.C:
			if obstacles[thisNode] == vetoListening {
				report.Reset(longestPause)
				continue
			}
			s.sayWaiting(obstacles)
			report.Reset(logInterval)
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

func (s *Search) repeat(ctx context.Context, p datadir.Member, attempts chan<- attempt) {
	backoff := timing.Backoff{First: firstPause, Max: longestPause}
	for ctx.Err() == nil {
		select {
		case attempts <- s.try(ctx, p):
		case <-ctx.Done():
		}
		timing.Sleep(ctx, backoff.Next())
	}
}

func (s *Search) try(ctx context.Context, p datadir.Member) attempt {
	found := s.Probe(ctx, p)
	if s.Removed && found.Mismatch == nil {
		found.Mismatch = errRemoved
	}
	if !found.HasCluster && found.Veto != "" {
		return attempt{peer: p.Name, obstacle: errors.New(found.Veto)}
	}
	if !found.HasCluster {
		return attempt{peer: p.Name, obstacle: found.Mismatch}
	}
	// The probe alone cannot show that the node has never started, because the peer's record may be stale.
	id, err := s.Join(ctx, p)
	switch {
	case err == nil:
		return attempt{decided: true, admitted: &id}
	case errors.Is(err, ErrInitial) && found.Mismatch == nil:
		return attempt{decided: true}
	case errors.Is(err, ErrInitial):
		err = fmt.Errorf("this node is an initial member that has never started, but %w; "+
			"start it like the other initial members, or remove the member", found.Mismatch)
	}
	return attempt{peer: p.Name, obstacle: err}
}

func (s *Search) sayWaiting(obstacles map[string]string) {
	reasons := make([]string, 0, len(obstacles))
	for _, name := range slices.Sorted(maps.Keys(obstacles)) {
		reasons = append(reasons, name+": "+obstacles[name])
	}
	if s.Removed {
		s.Log.Warn("this node was removed; waiting until a peer in --initial-cluster admits it again", slog.Any("peers", reasons))
		return
	}
	s.Log.Warn("waiting until a cluster admits this node, or every listed peer responds that it has none", slog.Any("peers", reasons))
}

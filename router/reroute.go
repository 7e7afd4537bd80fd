package router

import (
	"context"
	"errors"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/shard"
)

// A request that was rejected with shard.ErrFrozen is retried when the node has a new layout. An aborted reshard or the
// end of throttling has no such signal, so it is also retried with exponential backoff between these bounds.
const (
	firstReroutePause = 2 * time.Millisecond
	maxReroutePause   = 32 * time.Millisecond
)

// reroute makes attempts at a request, each under the current routing, until one ends with anything but
// shard.ErrFrozen or the request timeout has passed. An attempt may return that error only if it
// certainly had no effect.
func (r *Router) reroute(ctx context.Context, attempt func(*routing) error) error {
	var refused time.Time
	backoff := timing.Backoff{First: firstReroutePause, Max: maxReroutePause}
	for {
		rt := r.routes()
		err := attempt(rt)
		switch {
		case !errors.Is(err, shard.ErrFrozen):
			return err
		case refused.IsZero():
			refused = time.Now()
		case time.Since(refused) > r.timeout:
			return raft.ErrTimeout
		}
		select {
		case <-rt.layout.Current.Done():
			backoff.Reset()
		case <-time.After(backoff.Next()):
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-r.running.Context().Done():
			return raft.ErrStopped
		}
	}
}

// routed runs a request and returns its response. Like reroute, it retries while a shard is frozen.
func routed[Request, Response any](
	ctx context.Context, r *Router, req Request, attempt func(*routing, context.Context, Request) (Response, error),
) (resp Response, err error) {
	err = r.reroute(ctx, func(rt *routing) error {
		resp, err = attempt(rt, ctx, req)
		return err
	})
	return resp, err
}

// outdated reports whether the node has a newer routing.
func (r *routing) outdated() bool { return r.layout.Current.Err() != nil }

// retired reports whether a split or merge has replaced a shard.
func (r *routing) retired(shardID uint64) bool {
	_, retired := r.layout.State.Retired[shardID]
	return retired
}

// byID returns an active shard. For one that is newer than this routing it returns shard.ErrFrozen, so that the request
// waits for the next routing.
func (r *routing) byID(shardID uint64) (dataShard, error) {
	if d := r.shards[shardID]; d != nil {
		return d, nil
	}
	return nil, shard.ErrFrozen
}

// unlessRetired is reroute for a request that is addressed to a shard ID. It does nothing if the shard is retired.
func (r *Router) unlessRetired(ctx context.Context, shardID uint64, attempt func(*routing, dataShard) error) error {
	return r.reroute(ctx, func(rt *routing) error {
		if rt.retired(shardID) {
			return nil
		}
		d, err := rt.byID(shardID)
		if err != nil {
			return err
		}
		return attempt(rt, d)
	})
}

// descendants maps shard IDs to active shards, replacing retired ones by their successors. An unknown ID is shard.ErrFrozen.
func (r *routing) descendants(shardIDs []uint64) ([]dataShard, error) {
	if len(shardIDs) > 0 && r.layout.State.Resharded() {
		var known bool
		shardIDs, known = r.layout.State.Descendants(shardIDs...)
		if !known {
			return nil, shard.ErrFrozen
		}
	}
	shards := make([]dataShard, len(shardIDs))
	for i, id := range shardIDs {
		var err error
		if shards[i], err = r.byID(id); err != nil {
			return nil, err
		}
	}
	return shards, nil
}

// retain keeps the local replicas from being deleted during a read that a slow client may prolong.
func (r *routing) retain() (release func()) {
	releases := make([]func(), 0, len(r.shards))
	for _, d := range r.shards {
		releases = append(releases, d.Retain())
	}
	return func() {
		for _, release := range releases {
			release()
		}
	}
}

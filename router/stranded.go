package router

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/router/provider"
)

// Stranded waits for peers in two halves, each of surveySteps short sleeps. Unlike with a deadline, a pause of this
// process uses up only one sleep, so it is not mistaken for unresponsive peers.
const (
	surveyStep  = 100 * time.Millisecond
	surveySteps = 5
)

// Stranded reports whether a slow read barrier of a shard is due to this node: it reaches no majority of the replicas,
// or another replica passes a barrier promptly. The result is a hint for clients.
//
// Stranded takes a second. The caller must cancel ctx when its own barrier passes, and the result is then false.
func (r *Router) Stranded(ctx context.Context, shardID uint64) bool {
	if r.providers == nil {
		return false
	}
	ctx, cancel := context.WithCancel(ctx)
	var asking sync.WaitGroup
	defer asking.Wait()
	defer cancel()
	var silent, current atomic.Int64
	replicas := r.system.State().Shard(shardID).Replicas
	for _, node := range replicas {
		if node == r.self {
			continue
		}
		silent.Add(1)
		asking.Go(func() {
			other := r.providers.Provider(provider.Target{Node: node, Over: ctx}, shardID, func(*provider.Status) {})
			for {
				if _, err := other.Query(ctx, &provider.Query{}); err == nil {
					break
				}
				if !timing.Sleep(ctx, surveyStep) {
					return
				}
			}
			silent.Add(-1)
			if _, err := other.Confirm(ctx); err == nil {
				current.Add(1)
			}
		})
	}
	awaitHalfSurvey(ctx)
	// Count only the replicas that passed a barrier in the first half of the wait. If the whole shard has just recovered, the
	// caller's own barrier then has the second half to pass and cancel ctx.
	overtaken := current.Load() > 0
	awaitHalfSurvey(ctx)
	partitioned := len(replicas) > 0 && 2*int(silent.Load()) >= len(replicas)
	return ctx.Err() == nil && (overtaken || partitioned)
}

func awaitHalfSurvey(ctx context.Context) {
	for range surveySteps {
		timing.Sleep(ctx, surveyStep)
	}
}

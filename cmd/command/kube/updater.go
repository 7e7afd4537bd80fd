package kube

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/timing"
)

const (
	pollInterval = 2 * time.Second
	// digestAnnotation identifies the rendering of the chart that a StatefulSet comes from.
	digestAnnotation = "latchkey/digest"
)

// Updater replaces the outdated pods of a StatefulSet whose update strategy is OnDelete.
type Updater struct {
	Client *Client
	// Name is the StatefulSet's name. The updater acts only while the StatefulSet is annotated with Digest.
	Name, Digest string
	Log          *slog.Logger

	complete atomic.Bool
}

// Run replaces pods until ctx ends. It logs each change of state, and retries after errors.
func (u *Updater) Run(ctx context.Context) {
	var logged string
	for {
		state, complete, err := u.step(ctx)
		u.complete.Store(complete)
		level := slog.LevelInfo
		if err != nil {
			state, level = err.Error(), slog.LevelWarn
		}
		if state != logged && ctx.Err() == nil {
			u.Log.LogAttrs(ctx, level, "update", slog.String("state", state))
			logged = state
		}
		if !timing.Sleep(ctx, pollInterval) {
			return
		}
	}
}

// step replaces at most one pod.
func (u *Updater) step(ctx context.Context) (state string, complete bool, _ error) {
	set, err := u.Client.statefulSet(ctx, u.Name)
	switch {
	case err != nil:
		return "", false, err
	case set.Metadata.Annotations[digestAnnotation] != u.Digest:
		return "the StatefulSet belongs to another revision of the release", false, nil
	case set.Status.ObservedGeneration != set.Metadata.Generation:
		return "waiting for the StatefulSet controller", false, nil
	}
	pods, err := u.Client.pods(ctx, set)
	if err != nil {
		return "", false, err
	}
	r := survey(set, pods, time.Now())
	p, reason := r.next()
	if p == nil {
		return reason, r.complete(), nil
	}
	return fmt.Sprintf("replacing %s, because %s", p.Metadata.Name, reason), false, u.Client.remove(ctx, p)
}

// ServeHTTP is the readiness probe. It succeeds while all pods are updated and available.
func (u *Updater) ServeHTTP(w http.ResponseWriter, _ *http.Request) {
	if !u.complete.Load() {
		http.Error(w, "some pods are outdated or unavailable; see the updater's log", http.StatusServiceUnavailable)
	}
}

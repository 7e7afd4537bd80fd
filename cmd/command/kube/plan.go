package kube

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// patience is how long pods may be unready before the updater stops expecting them to recover.
const patience = time.Minute

// rollout is the state of a StatefulSet's pods at one time.
type rollout struct {
	// outdated has the pods that remain to be replaced, highest first.
	outdated []*pod
	// unavailable names the pods that are missing, terminating, or not ready for long enough.
	unavailable []string
	// unproven names the updated pods whose servers have not started.
	unproven []string
	// down is set if no pod has been ready within patience, and none is being replaced.
	down bool
	now  time.Time
}

func survey(set *statefulSet, pods []*pod, now time.Time) rollout {
	r := rollout{down: true, now: now}
	for ordinal := set.Spec.Replicas - 1; ordinal >= 0; ordinal-- {
		name := fmt.Sprintf("%s-%d", set.Metadata.Name, ordinal)
		i := slices.IndexFunc(pods, func(p *pod) bool { return p.Metadata.Name == name })
		if i < 0 {
			r.unavailable, r.down = append(r.unavailable, name), false
			continue
		}
		p := pods[i]
		ready, since := p.readiness()
		if !ready || p.terminating() || now.Sub(since) < time.Duration(set.Spec.MinReadySeconds)*time.Second {
			r.unavailable = append(r.unavailable, name)
		}
		server, scheduled := p.server()
		r.down = r.down && r.stuck(p) && !server.Ready && !p.terminating()
		switch {
		case p.terminating():
		case p.Metadata.Labels["controller-revision-hash"] != set.Status.UpdateRevision:
			r.outdated = append(r.outdated, p)
		case scheduled && !server.Started:
			r.unproven = append(r.unproven, name)
		}
	}
	return r
}

// stuck reports whether a pod has been unready for patience.
func (r *rollout) stuck(p *pod) bool {
	ready, since := p.readiness()
	return !ready && r.now.Sub(since) >= patience
}

// complete reports whether all pods are updated and available.
func (r *rollout) complete() bool { return len(r.outdated)+len(r.unavailable) == 0 }

// next returns the pod to replace now, if any, and the reason.
func (r *rollout) next() (_ *pod, reason string) {
	if r.complete() {
		return nil, "all pods are updated and available"
	}
	if len(r.unproven) > 0 {
		return nil, "waiting for " + strings.Join(r.unproven, ", ") + " to start"
	}
	for _, p := range r.outdated {
		switch server, _ := p.server(); {
		case len(r.unavailable) == 0, slices.Equal(r.unavailable, []string{p.Metadata.Name}):
			return p, "all other pods are available"
		case r.stuck(p) && server.State.Running == nil:
			return p, "its server does not run"
		}
	}
	if r.down && len(r.outdated) > 0 {
		return r.outdated[0], "no pod is ready"
	}
	return nil, "waiting for " + strings.Join(r.unavailable, ", ") + " to become available; if that lasts, see Upgrades in docs/operate/kubernetes.md"
}

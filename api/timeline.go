package api

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/timing"
)

const (
	// timelineInterval is the time between two samples of the revision.
	timelineInterval = time.Second
	// If two samples are more than maxSampleGap apart, the timeline assumes that the process was paused.
	maxSampleGap = 3 * timelineInterval
	// timelineRetryPause is the time between two attempts to learn the cluster's revision.
	timelineRetryPause = 100 * time.Millisecond
	// Dropping old samples changes a revision's estimated age by at most 1/timelinePrecision of that age.
	timelinePrecision = 100
	// minTimelineSamples is the number of samples at which thinning starts. Years of samples thin to about as many.
	minTimelineSamples = 4096
)

// timeline estimates the age of a revision from when this node first saw it. The store itself records no times.
type timeline struct {
	mu sync.Mutex
	// samples is in ascending order of both revision and time.
	samples []revisionSample
	// thinAt is the length at which samples are thinned next.
	thinAt int
	// current is set while the node sees revisions as they happen.
	current bool
}

type revisionSample struct {
	rev int64
	at  time.Time
	// late is set for the first sample after a gap in sampling. The revisions since the previous sample have an unknown age.
	late bool
}

// follow samples the node's revision until ctx ends. After a start, a pause or a time without a leader, the node may be catching
// up on old revisions. So follow first fetches the cluster's revision, and treats the age of all missed revisions as unknown.
func (l *timeline) follow(ctx context.Context, source Revisions, hasLeader func() bool) {
	for more := true; more; more = timing.Sleep(ctx, timelineRetryPause) {
		rev, err := source.ClusterRevision(ctx)
		for err == nil {
			now := time.Now()
			l.record(rev, now)
			if !timing.Sleep(ctx, timelineInterval) {
				return
			}
			rev = source.PeekRevision()
			if !hasLeader() || time.Since(now) > maxSampleGap {
				break
			}
		}
		l.interrupt()
	}
}

// interrupt records a gap in sampling. The revisions between the last sample and the next get an unknown age.
func (l *timeline) interrupt() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.current = false
}

// record notes the node's current revision.
func (l *timeline) record(rev int64, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	late := !l.current
	l.current = true
	if n := len(l.samples); n > 0 && rev <= l.samples[n-1].rev {
		return
	}
	l.samples = append(l.samples, revisionSample{rev, now, late})
	if len(l.samples) >= max(l.thinAt, minTimelineSamples) {
		l.thin(now)
		l.thinAt = 2 * len(l.samples)
	}
}

// thin drops samples to bound memory. The older the samples are, the wider the gaps that it leaves between them.
func (l *timeline) thin(now time.Time) {
	kept := l.samples[:1]
	for i, s := range l.samples[1 : len(l.samples)-1] {
		next := &l.samples[i+2]
		if next.at.Sub(kept[len(kept)-1].at) > now.Sub(next.at)/timelinePrecision {
			kept = append(kept, s)
		} else if s.late {
			next.late = true
		}
	}
	l.samples = append(kept, l.samples[len(l.samples)-1])
}

// Age returns the time since this node first saw a revision. known is false if the revision fell into a gap in sampling.
func (l *timeline) Age(rev int64, now time.Time) (age time.Duration, known bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	i, _ := slices.BinarySearchFunc(l.samples, rev, func(s revisionSample, rev int64) int { return cmp.Compare(s.rev, rev) })
	if i == len(l.samples) {
		return 0, l.current
	}
	return now.Sub(l.samples[i].at), !l.samples[i].late
}

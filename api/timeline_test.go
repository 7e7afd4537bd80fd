package api

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestTimeline(t *testing.T) {
	const first, seconds = 1000, 30 * 24 * 3600
	var l timeline
	now := time.Unix(0, 0)
	if _, known := l.Age(first, now); known {
		t.Error("an age is known without samples")
	}
	for i := range int64(seconds) {
		now = now.Add(time.Second)
		l.record(first+10*i, now)
		l.record(first, now) // a revision that does not rise changes nothing
	}
	if len(l.samples) > 2*minTimelineSamples {
		t.Errorf("%d samples are kept", len(l.samples))
	}
	for ago := int64(0); ago < seconds-1; ago += 1 + ago/7 {
		want := time.Duration(ago) * time.Second
		got, known := l.Age(first+10*(seconds-1-ago)-3, now)
		if !known || got > want || got < want-want/timelinePrecision {
			t.Fatalf("age %v (known: %t), want %v", got, known, want)
		}
	}
	if _, known := l.Age(first, now); known {
		t.Error("the age of a revision from before the start is known")
	}
	if got, known := l.Age(first+10*seconds, now.Add(time.Hour)); got != 0 || !known {
		t.Errorf("a revision after the last sample has age %v (known: %t)", got, known)
	}
}

// laggingNode has a local revision that may be behind its cluster's.
type laggingNode struct {
	local, cluster atomic.Int64
	partitioned    atomic.Bool
}

func (n *laggingNode) PeekRevision() int64 { return n.local.Load() }

func (n *laggingNode) ClusterRevision(context.Context) (int64, error) {
	if n.partitioned.Load() {
		return 0, context.DeadlineExceeded
	}
	return n.cluster.Load(), nil
}

func TestTimelineKnowsNoAgeOfMissedRevisions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l timeline
		var n laggingNode
		write := func(rev int64) {
			n.cluster.Store(rev)
			if !n.partitioned.Load() {
				n.local.Store(rev)
			}
			time.Sleep(time.Minute)
		}
		n.local.Store(1)
		n.cluster.Store(10)
		go l.follow(t.Context(), &n, func() bool { return !n.partitioned.Load() })
		time.Sleep(time.Minute) // the node is still catching up
		write(20)
		n.partitioned.Store(true)
		write(30)
		n.partitioned.Store(false)
		write(30)
		write(40)
		for rev, want := range map[int64]time.Duration{5: 0, 10: 0, 11: 4 * time.Minute, 20: 4 * time.Minute, 21: 0, 30: 0, 31: time.Minute} {
			got, known := l.Age(rev, time.Now())
			if known != (want > 0) || known && (want-got).Abs() > timelineInterval {
				t.Errorf("revision %d has age %v (known: %t), want %v", rev, got, known, want)
			}
		}
	})
}

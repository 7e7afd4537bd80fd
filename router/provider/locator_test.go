package provider

import (
	"testing"
	"time"
)

func TestLocatorAvoidsSlowFollowers(t *testing.T) {
	l := NewLocator(LocatorConfig{Nodes: func() []uint64 { return nil }, Election: time.Hour})
	for i, step := range []struct {
		node uint64
		slow bool
		want uint64
	}{{1, true, 1}, {2, false, 2}, {1, true, 2}, {3, true, 3}, {2, false, 3}} {
		l.Note(step.node, Status{Serves: true, Leader: 3, Term: 1, Slow: step.slow})
		if target, _, _ := l.Target(); target.Node != step.want {
			t.Errorf("step %d: chose node %d, want %d", i, target.Node, step.want)
		}
	}
}

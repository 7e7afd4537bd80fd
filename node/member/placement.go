package member

import (
	"context"
	"runtime"
	"time"

	"github.com/latchkey-db/latchkey/placement"
)

func (m *Member) newPlacement() *placement.Service {
	return placement.NewService(placement.Config{
		Self: m.Roster.self, Roster: m.Roster, Board: &m.Board, LogWrites: &m.logWrites, DiskStuck: m.diskStuck, Vitals: m.c.Vitals, CPU: m.c.CPU,
		SystemHostID: func(node uint64) string { return HostID(systemHost, node) },
		DataHostID:   func(node uint64) string { return HostID(dataHost, node) },
		Observer:     m.c.Observer, Heartbeat: m.c.Heartbeat, Election: m.c.Election, Timeout: m.c.Timeout,
		ReshardSpacing: m.c.ReshardSpacing, CheckSpace: m.c.CheckSpace, Space: m.c.Space, ReshardStep: m.c.Hooks.ReshardStep,
		ManualLeaders: m.c.Hooks.ManualLeaders, ManualPlacement: m.c.Hooks.ManualPlacement,
		Go:         func(task func()) bool { return m.life.Go(func(context.Context) { task() }) },
		Reschedule: hooked(m.c.Hooks.Reschedule, runtime.Gosched), Fail: m.c.Fail, Log: m.log,
	})
}

// diskStuck reports whether a log write has hung for longer than other nodes take to notice a failed leader.
func (m *Member) diskStuck() bool { return m.logWrites.Stuck(2 * m.c.Election) }

// transferWhenLeaving transfers this node's leaderships while it is being removed, until ctx ends.
func (m *Member) transferWhenLeaving(ctx context.Context) {
	for {
		_, changed := m.Cluster.Changes()
		var again <-chan time.Time
		if m.Roster.Leaving() {
			m.Placement.DrainLeaders(ctx)
			again = time.After(m.c.Election) // retry the transfers that failed
		}
		select {
		case <-changed:
		case <-again:
		case <-ctx.Done():
			return
		}
	}
}

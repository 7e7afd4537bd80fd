package raft

import "github.com/cockroachdb/pebble/v2"

// startRun returns c.StartRun, or an adapter for Machine.Apply if it is nil, as in programs that predate the field.
func (c ReplicaConfig) startRun() StartRun {
	if c.StartRun != nil {
		return c.StartRun
	}
	return func(b *pebble.Batch) OverflowingRun {
		run := c.Machine.Apply(b)
		if full, ok := run.(OverflowingRun); ok {
			return full
		}
		return batchRun{run}
	}
}

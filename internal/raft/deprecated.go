package raft

import "github.com/cockroachdb/pebble/v2"

// startRun returns StartRun, or adapts the Machine of a program that was written against a release without that field.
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

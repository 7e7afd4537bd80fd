package raft

import "errors"

// Errors of replication, as opposed to rejections by the state machine.
var (
	// ErrTimeout is returned when a command was handed to Raft and its outcome
	// is unknown: it may have been applied, and may yet be.
	ErrTimeout = errors.New("raft: outcome unknown")
	// ErrNotLeader is returned if this replica does not lead the shard, or not in the requested term. Nothing was applied
	// and nothing will be.
	ErrNotLeader = errors.New("raft: not leader")
	// ErrNotApplied is returned if a command was not applied and never will be. The gateway may retry it under a new ID.
	ErrNotApplied = errors.New("raft: not applied")
	// ErrStopped is returned when the replica has been closed.
	ErrStopped = errors.New("raft: stopped")
	// ErrTooManyRequests is returned when the replica's queue is full. Nothing
	// was proposed.
	ErrTooManyRequests = errors.New("raft: too many requests")
	// ErrWouldWait is returned for a command of a forwarded batch that was not queued. The gateway resends it alone.
	ErrWouldWait = errors.New("raft: the command cannot be queued at once")
	// ErrRequestTooLarge is returned for a command whose payload exceeds
	// MaxPayload. Nothing was proposed.
	ErrRequestTooLarge = errors.New("raft: request too large")
)

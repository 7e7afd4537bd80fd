// Package transport is dragonboat's transport over a Wire. It sees only Raft messages, and knows neither replicas nor
// state machines.
//
// An outgoing batch loses the responses of muted and paused shards (pacing.go, pause.go) and duplicate acknowledgements
// (acks.go). It then waits until the log is durable (durable.go), and gets commit limits (commit_limit.go) and
// leadership probes (probe.go). Last, it passes flow control (outbox.go).
//
// An incoming batch loses the entries of paused shards and those that do not fit on the disk (room.go). The transport
// then records the followers' progress (followers.go) and their echoes of probes. Last, the batch passes Config.Inspect
// and loses stale heartbeat responses.
//
// ../DESIGN.md lists the behaviors of dragonboat that need these steps.
package transport

// Package reshard splits and merges shards while the cluster serves.
//
// A reshard copies whole source shards into new target shards and retires the sources. The node that
// receives the request is its worker:
//
//	Start -> copy -> Freeze -> copy the rest, Seal -> Commit -> Activate
//	  |        |        |            |
//	  +--------+--------+------------+--> Abort -> Thaw
//
// Commit and Abort are entries of the system shard, and the first wins. Every node's Driver carries out
// what follows from that record, so nothing after it depends on the worker. See
// docs/design/resharding.md.
package reshard

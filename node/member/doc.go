// Package member assembles a cluster member from a peer network, file systems and timeouts: the Raft hosts, the
// system shard, the placement service with the data replicas, the router, the keyspace, the lock service
// and the membership changes. The server and the simulator both use it.
//
// A member starts in steps, between which its owner does its own work:
//
//	New          reads the member records, which the network needs to admit peers
//	Open         opens the Raft hosts on a network
//	StartSystem  starts the system shard's replica
//	Join         waits for a quorum and starts the data replicas
//	StartRouter  creates the router, the keyspace and the lock service
//	Answer       serves the peer calls that need the router
//	Run          starts the background work
//
// Close may follow any step.
//
// This package is not a public API.
package member

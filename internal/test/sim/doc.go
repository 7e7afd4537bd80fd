// Package sim tests whole clusters in one process, in fake time, under injected faults.
//
// Nodes are the server's own members (package member), on file systems that lose unsynced
// writes. The network delays, drops, duplicates and reorders messages.
//
//	network_test.go   Raft messages in transit
//	wire_test.go      calls between nodes
//	config_test.go    a member's configuration and hooks
//	node_test.go      starting and crashing a node
//	cluster_test.go   the cluster and its faults
//	truth_test.go     the reference history of events
//	checks_test.go    checks of responses, watches and leases
//	liveness_test.go  the check that available shards serve
//
// The scripted scenarios of the safety rules need no build tag. The other tests need the tag integration.
//
// LATCHKEY_TEST_SEED replays a test's random choices, but not goroutine scheduling.
package sim

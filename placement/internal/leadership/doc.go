// Package leadership decides which nodes lead. A Policy moves this node's leaderships to the voters that successors ranks
// first, a Detector finds a slow disk or slow links, and an Elector starts elections early, at startup and after a node
// fails. See docs/design/leadership.md and docs/design/leadership.md#early-elections.
//
// Raft still decides the leader, so a mistake here costs a leader change, never safety.
package leadership

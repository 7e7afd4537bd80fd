// Package leadership decides which nodes lead. A Policy moves this node's leaderships to the voters that successors
// ranks first, a Detector finds a slow disk or slow links, and a Succession starts elections early after a node fails.
// See docs/design/leadership.md.
//
// Raft still decides who leads, so a mistake here costs a leader change, never safety.
package leadership

// Package leadership balances leaders across nodes and transfers them before shutdown
// (Spreader), and starts elections early after a node fails (Succession).
//
// Raft still decides who leads, so a mistake here costs a leader change, never safety.
package leadership

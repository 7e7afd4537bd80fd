// Package testbed gives the tests of the adapter modules a cluster of three nodes, and hosts that can be partitioned from it.
package testbed

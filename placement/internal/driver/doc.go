// Package driver runs the placement planner. Every node follows the reports of all others, and the node that
// leads the system shard plans from them and records the steps. The shards' leaders carry out recorded
// moves, and a node that holds the sources carries out a split or merge. See docs/design/placement.md.
package driver

//go:generate go run -C ../../../tools ./protogen .. placement/internal/driver/call.proto

// Package reports tells every node about the data shards that other nodes lead. Each node periodically
// sends all others the figures of the shards that it leads, and a Board keeps the latest ones.
//
// Reports are hints. They may be late or lost, and no guarantee rests on them.
//
// This package is not a public API.
package reports

//go:generate go run -C ../../tools ./protogen .. router/reports/report.proto

// Package latchkeyv1 holds Latchkey's own gRPC services: Locks (locks.proto) and Placement (placement.proto).
package latchkeyv1

//go:generate go run -C ../../../tools ./protogen ../api latchkey/v1/locks.proto latchkey/v1/placement.proto

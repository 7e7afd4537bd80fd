// Package releasebuild builds programs for benchmarks, soak runs and upgrade tests with the settings of a release. Without cgo, Pebble uses
// another allocator and Go uses its own resolver, so the default build is not the one that users run.
package releasebuild

import (
	"context"
	"os"
	"os/exec"
)

// Command returns the command that builds the package pkg into the file output.
func Command(ctx context.Context, output, pkg string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "go", "build", "-tags=grpcnotrace", "-trimpath", "-ldflags=-s -w", "-o", output, pkg)
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	return cmd
}

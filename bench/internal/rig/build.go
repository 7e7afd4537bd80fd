package rig

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/latchkey-db/latchkey/internal/test/releasebuild"
)

// Build builds a package of the module in a folder, which lies below the root of this
// one, and returns the binary's path in dir.
func Build(ctx context.Context, dir, name, module, pkg string) (binary string, err error) {
	find := exec.CommandContext(ctx, "go", "list", "-m", "-f", "{{.Dir}}", "github.com/latchkey-db/latchkey")
	root, err := find.Output()
	if err != nil {
		return "", fmt.Errorf("find the module: %w", err)
	}
	binary = filepath.Join(dir, name)
	cmd := releasebuild.Command(ctx, binary, pkg)
	cmd.Dir = filepath.Join(strings.TrimSpace(string(root)), module)
	if text, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build %s: %w: %s", name, err, text)
	}
	return binary, nil
}

// BuildEtcd builds the etcd of bench/peers and returns the binary's path in dir.
func BuildEtcd(ctx context.Context, dir string) (binary string, err error) {
	return Build(ctx, dir, "etcd", "bench/peers", "go.etcd.io/etcd/server/v3")
}

// BuildLatchkey builds the server and returns the binary's path in dir.
func BuildLatchkey(ctx context.Context, dir string) (binary string, err error) {
	return Build(ctx, dir, "latchkey", ".", "./cmd/latchkey")
}

//go:build integration

package mixed

import (
	"context"
	"os"
	"os/exec"
)

// openPython starts a process that uses clients/python. It needs Debian's python3-h11.
func openPython(ctx context.Context, e *env, nodes []string) (party, error) {
	cmd := exec.Command("/usr/bin/python3", append([]string{"-B", "testdata/party.py"}, nodes...)...)
	cmd.Env = append(os.Environ(), "PYTHONPATH=../../clients/python/src")
	return openProcess(ctx, e, "Python", cmd)
}

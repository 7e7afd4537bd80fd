//go:build integration

package mixed

import (
	"context"
	"os/exec"
	"strings"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

const javaWorker = "io.latchkey.MixedWorker"

// openJava starts a JVM that uses clients/java.
func openJava(ctx context.Context, e *env, nodes []string) (party, error) {
	command, err := harness.Java(javaWorker)
	if err != nil {
		return nil, err
	}
	return openProcess(ctx, e, "Java", exec.Command(command[0], append(command[1:], strings.Join(nodes, ","))...))
}

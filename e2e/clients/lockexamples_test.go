//go:build integration && clients

package clients

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// exampleUnder returns the first block of code after a heading of a page.
func exampleUnder(t *testing.T, page, heading string) string {
	t.Helper()
	_, section, _ := strings.Cut(string(must(os.ReadFile("../../docs/"+page))), "# "+heading+"\n")
	parts := strings.SplitN(section, "```", 3)
	if len(parts) < 3 {
		t.Fatalf("%s has no example under %q", page, heading)
	}
	_, code, _ := strings.Cut(parts[1], "\n")
	return code
}

// runExample saves code, and runs a command with the file's path and a server's URL as its last arguments.
func runExample(t *testing.T, file, code string, command ...string) string {
	t.Helper()
	file = filepath.Join(t.TempDir(), file)
	if err := os.WriteFile(file, []byte(code), 0o600); err != nil {
		t.Fatal(err)
	}
	command = append(command, file, "http://"+harness.NewProcess(t).Addr)
	ctx, cancel := context.WithTimeout(t.Context(), 2*harness.LongWait)
	defer cancel()
	out, err := exec.CommandContext(ctx, command[0], command[1:]...).CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return string(out)
}

const listenerProgram = `package main

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/latchkey-db/latchkey/client"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	clientv3 "go.etcd.io/etcd/client/v3"
)

func main() {
	ctx := context.Background()
	etcd, _ := clientv3.NewFromURL(os.Args[1])
	locks := client.New(etcd)
	EXAMPLE
	session, _ := locks.Open(ctx, time.Minute)
	grant, _ := session.Acquire(ctx, "a")
	grant.Release(ctx)
	locks.Close(ctx)
	fmt.Println(prometheus.DefaultGatherer.Gather())
}
`

func TestLockExampleListener(t *testing.T) {
	t.Parallel()
	program := strings.Replace(listenerProgram, "EXAMPLE", exampleUnder(t, "develop/go.md", "Listener"), 1)
	if out := runExample(t, "main.go", program, "go", "run"); strings.Count(out, `"acquired"`) != 2 || strings.Count(out, `"released"`) != 2 {
		t.Errorf("the metrics are %s", out)
	}
}

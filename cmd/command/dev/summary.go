package dev

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"text/tabwriter"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

// summary tells the user how to reach the cluster, and what to try.
func (c *cluster) summary(shards []*latchkeyv1.Shard) string {
	var endpoints []string
	for _, n := range c.nodes {
		endpoints = append(endpoints, n.endpoint)
	}
	all := strings.Join(endpoints, ",")
	var b strings.Builder
	fmt.Fprintf(&b, "\nEndpoints: %s\nConsole:   http://%s/ui/\n", all, endpoints[0])
	if len(shards) > 1 {
		fmt.Fprintf(&b, "Shards:    %d, split at", len(shards))
		for _, s := range shards[1:] {
			fmt.Fprintf(&b, " %q", s.GetStart())
		}
		b.WriteByte('\n')
	}

	table := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	_, _ = fmt.Fprint(table, "\nNODE\tENDPOINT\tPID\tLOG\n") // a Builder cannot fail
	for _, n := range c.nodes {
		_, _ = fmt.Fprintf(table, "%s\t%s\t%d\t%s\n", n.name, n.endpoint, n.process.Process.Pid, n.logPath)
	}
	_ = table.Flush()

	// Each command names the endpoints, because ETCDCTL_ENDPOINTS may point to a real cluster.
	latchkey, kill := commandName(c.program), "kill -9"
	if runtime.GOOS == "windows" {
		kill = "taskkill /F /PID"
	}
	fmt.Fprintf(&b, "\nTry these in another terminal:\n")
	fmt.Fprintf(&b, "  %s lock deploy --endpoints %s -- %s\n", latchkey, all, printToken())
	fmt.Fprintf(&b, "  %s shard list --endpoints %s\n", latchkey, all)
	fmt.Fprintf(&b, "  %s check --endpoints %s\n", latchkey, all)
	if len(c.nodes) >= 3 { // a smaller cluster tolerates no failure
		fmt.Fprintf(&b, "\nKill a node, and list the shards again. The node restarts after %v:\n", restartDelay)
		fmt.Fprintf(&b, "  %s %d\n", kill, victim(c.nodes, shards).process.Process.Pid)
	}

	// Under go run, the shell knows only the PID of the go command, which forwards no signal.
	fmt.Fprintf(&b, "\nPress Ctrl-C, or end PID %d, to stop the cluster", os.Getpid())
	if c.dir.temporary() {
		return b.String() + " and delete its data."
	}
	return b.String() + ". Its data stays in " + c.dir.path + "."
}

// victim returns a node whose death causes a failover. It prefers the last, because the first serves the console.
func victim(nodes []*node, shards []*latchkeyv1.Shard) *node {
	for _, n := range slices.Backward(nodes) {
		if slices.ContainsFunc(shards, func(s *latchkeyv1.Shard) bool { return s.GetLeader().GetName() == n.name }) {
			return n
		}
	}
	return nodes[len(nodes)-1]
}

// printToken returns a command that prints the fencing token under latchkey lock.
func printToken() string {
	if runtime.GOOS == "windows" {
		return "cmd /c set LATCHKEY_FENCING_TOKEN"
	}
	return "printenv LATCHKEY_FENCING_TOKEN"
}

// commandName returns the shell word that runs program. That is its path unless PATH leads to the same
// file. The binary of go run exists for as long as it runs.
func commandName(program string) string {
	if found, err := exec.LookPath("latchkey"); err == nil && sameFile(found, program) {
		return "latchkey"
	}
	return quote(program, runtime.GOOS)
}

func sameFile(a, b string) bool {
	x, errX := os.Stat(a)
	y, errY := os.Stat(b)
	return errX == nil && errY == nil && os.SameFile(x, y)
}

var plainWord = regexp.MustCompile(`^[\w./:+-]+$`)

// quote quotes a path for a POSIX shell, or for cmd.exe on Windows.
func quote(path, goos string) string {
	switch {
	case goos == "windows" && strings.ContainsAny(path, " &()^"):
		return `"` + path + `"`
	case goos == "windows", plainWord.MatchString(path):
		return path
	}
	return "'" + strings.ReplaceAll(path, "'", `'\''`) + "'"
}

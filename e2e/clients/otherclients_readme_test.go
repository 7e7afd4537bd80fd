//go:build integration && clients

package clients

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

const devEndpoints = "127.0.0.1:2379,127.0.0.1:2381,127.0.0.1:2383"

// Every command after the README's quick start works against latchkey dev. One of them compiles client-go.
func TestReadmeUses(t *testing.T) {
	const start = "go run ./cmd/latchkey dev\n"
	_, uses, found := strings.Cut(string(must(os.ReadFile("../../README.md"))), "```sh\n"+start+"```")
	if !found {
		t.Fatal("the README starts no cluster")
	}
	var commands []string
	for _, m := range regexp.MustCompile("(?ms)^```sh\n(.*?)\n```").FindAllStringSubmatch(uses, -1) {
		commands = append(commands, strings.Split(m[1], "\n")...)
	}
	steps := []struct{ part, output string }{
		{"run ./examples/do", `paying with fencing token`},
		{"run ./examples/mutex", `the ledger rejects it`},
		{"run ./examples/election", `(?s)(leads with token.*){3}`},
		{"k8slock ./examples/election", `(?s)(leads with token.*){2}`},
		{"run ./examples/job", `runs the report`},
		{"shard split", `jobs/`},
		{"shard list", `\A.*\n(.*\n){5}\z`},
		{"./bench -endpoints " + devEndpoints, `p99`},
	}
	if len(commands) != len(steps) {
		t.Fatalf("the README has the commands %q, want %d", commands, len(steps))
	}
	dev, ports := startDev(t, start, os.Environ())
	endpoints := strings.Join(dev.Endpoints, ",")
	env := append(os.Environ(), "ETCDCTL_ENDPOINTS="+dev.Endpoints[0])
	for i, step := range steps {
		command := commands[i]
		if !strings.Contains(command, step.part) {
			t.Fatalf("the command %q does not contain %q", command, step.part)
		}
		if strings.Contains(command, "./examples/") {
			if help := runScript(t, command+" -h", env); !strings.Contains(help, `(default "`+devEndpoints+`")`) {
				t.Errorf("%s does not use the default ports of latchkey dev:\n%s", command, help)
			}
			command += " -endpoints " + endpoints
		}
		out := runScript(t, ports.Replace(command), env)
		t.Logf("%s\n%s", command, out)
		if !regexp.MustCompile(step.output).MatchString(out) {
			t.Errorf("the output of %s does not match %q", command, step.output)
		}
	}
}

// The curl commands for etcd's API in docs/getting-started.md do what they say.
func TestReadmeCurl(t *testing.T) {
	p := harness.NewProcess(t)
	script := strings.ReplaceAll(block(t, "curl -s localhost:2379/v3/"), "localhost:2379", p.Addr)
	out, err := exec.Command("bash", "-euc", script).CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	for _, want := range []string{
		`"key":"Zm9v"`, `"value":"YmFy"`, `"count":"1"`, "HTTP/1.1 200 OK", "Grpc-Metadata-Latchkey-Fencing-Token: 3\r\n",
	} {
		// The gateway varies the space behind colons and commas.
		if !strings.Contains(strings.ReplaceAll(string(out), `": "`, `":"`), want) {
			t.Errorf("the commands do not print %s:\n%s", want, out)
		}
	}
}

// The Python example queues after a concurrency.Mutex of the same name, prints its key's
// create revision as the token, and releases the lock.
func TestReadmePython(t *testing.T) {
	s := harness.Serve(t)
	session := must(concurrency.NewSession(s.C))
	defer session.Close()
	holder := concurrency.NewMutex(session, "ledger")
	harness.Must(t, "lock", holder.Lock(s.Bound()))
	queue := s.C.Watch(s.Bound(), "ledger/", clientv3.WithPrefix(), clientv3.WithRev(holder.Header().Revision+1))

	program := strings.ReplaceAll(blocks(t, "python")[0], defaultAddr, s.Addr)
	printed := make(chan string, 1)
	go func() {
		cmd := exec.CommandContext(s.Bound(), "/usr/bin/python3", "-B", "-c", program)
		cmd.Env = append(cmd.Environ(), "PYTHONPATH=../../clients/python/src")
		out, err := cmd.CombinedOutput()
		printed <- fmt.Sprint(string(out), err)
	}()
	joined := <-queue
	if len(joined.Events) == 0 {
		t.Fatalf("the example did not join the queue: %s", <-printed)
	}
	harness.Still(t, "the example while the lock is held", printed)
	harness.Must(t, "unlock", holder.Unlock(s.Bound()))
	want := fmt.Sprintf("fencing token %d\n<nil>", joined.Events[0].Kv.CreateRevision)
	if got := <-printed; got != want {
		t.Errorf("the example printed %q, want %q", got, want)
	}
	harness.Must(t, "lock after the example", holder.TryLock(s.Bound()))
}

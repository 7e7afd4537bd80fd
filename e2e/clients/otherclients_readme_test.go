//go:build integration && clients

package clients

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// The curl commands in docs/getting-started.md do what they say.
func TestReadmeCurl(t *testing.T) {
	p := harness.NewProcess(t)
	var script string
	for _, b := range blocks(t, "sh") {
		if strings.HasPrefix(b, "curl ") {
			script = strings.ReplaceAll(b, "localhost:2379", p.Addr)
		}
	}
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

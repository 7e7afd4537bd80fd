//go:build clients

package fencing

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/e2e/harness"
)

// ledger is the lock that the recipe for etcdctl names.
const ledger = "ledger"

// tokenClients are the clients of one server. Each method in tokenRows waits for the lock, gets the
// token as docs/develop/fencing.md says, and releases the lock.
type tokenClients struct {
	addr             string
	etcd             *clientv3.Client
	latchkey, recipe string
	// npmPackage is the folder of the compiled TypeScript client.
	npmPackage string
	// tools contains etcdctl, and dir the recipe's write-ledger.
	tools, dir string
}

// tokenRows are the rows of the table "Getting the token".
var tokenRows = map[string]func(*tokenClients, context.Context) (int64, error){
	"[Lock API](../reference/lock-api.md) | `fencing_token`":                                          (*tokenClients).lockAPI,
	"[Go client](go.md) | `grant.Token()`":                                                            (*tokenClients).goClient,
	"[Python decorator](python.md#decorators) | `latchkey.current_grant().token`":                     (*tokenClients).pythonDecorator,
	"[Python client](python.md#fencing-with-postgresql) | `grant.token`":                              (*tokenClients).python,
	"[Java client](java.md#fencing-with-jdbc) | `grant.token()`":                                      (*tokenClients).java,
	"[TypeScript client](typescript.md#fencing-with-postgresql) | `token` in the function's argument": (*tokenClients).typeScript,
	"[`latchkey lock`](../reference/cli.md) | `LATCHKEY_FENCING_TOKEN` in the command's environment":  (*tokenClients).latchkeyLock,
	"[`etcdctl lock`](#etcdctl-lock) | `CreateRevision` of the key in `ETCD_LOCK_KEY`":                (*tokenClients).etcdctlLock,
	"`concurrency.Mutex` | `CreateRevision` of `mutex.Key()`, read once after `Lock`":                 (*tokenClients).mutex,
	"`concurrency.Election` | `election.Rev()`":                                                       (*tokenClients).election,
}

func TestEveryTokenRowIsTested(t *testing.T) {
	page, err := os.ReadFile("../../docs/develop/fencing.md")
	if err != nil {
		t.Fatal(err)
	}
	_, table, _ := strings.Cut(string(page), "| Client | Token |\n|---|---|\n")
	table, _, _ = strings.Cut(table, "\n\n")
	var rows []string
	for _, m := range regexp.MustCompile(`(?m)^\| (.*) \|$`).FindAllStringSubmatch(table, -1) {
		rows = append(rows, m[1])
	}
	slices.Sort(rows)
	if tested := slices.Sorted(maps.Keys(tokenRows)); !slices.Equal(rows, tested) {
		t.Errorf("docs/develop/fencing.md has the rows\n%s\nbut the test covers\n%s", strings.Join(rows, "\n"), strings.Join(tested, "\n"))
	}
}

// Every client queues twice, so each waits both before and after every other. Its token must be the
// create revision of its queue entry, which orders the holders.
func TestTokensAfterAWait(t *testing.T) {
	c := newTokenClients(t)
	var waiters sync.WaitGroup
	defer waiters.Wait()
	ctx, cancel := context.WithTimeout(t.Context(), harness.LongWait)
	defer cancel()
	session, err := client.New(c.etcd).Open(ctx, time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = session.Close(ctx) }()
	first, err := session.Acquire(ctx, ledger)
	if err != nil {
		t.Fatal(err)
	}
	for i, row := range slices.Repeat(slices.Sorted(maps.Keys(tokenRows)), 2) {
		entry := make(chan int64, 1)
		waiters.Go(func() {
			token, err := tokenRows[row](c, ctx)
			if err != nil {
				t.Errorf("%s: %v", row, err)
				cancel()
			} else if want := <-entry; token != want {
				t.Errorf("%s: got token %d, want %d", row, token, want)
			}
		})
		queue, err := c.awaitQueue(ctx, i+2)
		if err != nil {
			close(entry)
			t.Fatalf("%s did not wait: %v", row, err)
		}
		entry <- queue[i+1].CreateRevision
	}
	if err := first.Release(ctx); err != nil {
		t.Fatal(err)
	}
	waiters.Wait()
}

func TestEtcdctlRecipeStopsWithoutTheLock(t *testing.T) {
	c := newTokenClients(t)
	// This etcdctl deletes the holder's key just before the recipe reads it.
	writeScript(t, filepath.Join(c.dir, "etcdctl"), fmt.Sprintf(
		`[ "$1" != get ] || %[1]q del "$ETCD_LOCK_KEY" >/dev/null; exec %[1]q "$@"`, filepath.Join(c.tools, "etcdctl")))
	out, err := c.command(t.Context(), "sh", "-c", c.recipe).CombinedOutput()
	if err == nil || !strings.HasPrefix(string(out), "cannot read the fencing token") {
		t.Errorf("got %q, %v, want a failure before write-ledger runs", out, err)
	}
}

func newTokenClients(t *testing.T) *tokenClients {
	t.Helper()
	scripts := blocks(t, "sh")
	if len(scripts) != 1 {
		t.Fatalf("docs/develop/fencing.md has %d shell blocks", len(scripts))
	}
	p := harness.NewProcess(t)
	c := &tokenClients{addr: p.Addr, etcd: p.Client(), recipe: scripts[0], dir: t.TempDir()}
	t.Cleanup(func() { _ = c.etcd.Close() })
	var err error
	if c.latchkey, err = harness.Server(); err != nil {
		t.Fatal(err)
	}
	if c.tools, err = harness.Etcdctl(); err != nil {
		t.Fatal(err)
	}
	if c.npmPackage, err = harness.TypeScript(); err != nil {
		t.Fatal(err)
	}
	writeScript(t, filepath.Join(c.dir, "write-ledger"), `echo "$1"`)
	return c
}

func writeScript(t *testing.T, path, script string) {
	t.Helper()
	if err := os.WriteFile(path, []byte("#!/bin/sh\n"+script+"\n"), 0o700); err != nil {
		t.Fatal(err)
	}
}

// awaitQueue returns the lock's queue, oldest first, when it has n entries.
func (c *tokenClients) awaitQueue(ctx context.Context, n int) ([]*mvccpb.KeyValue, error) {
	for {
		resp, err := c.etcd.Get(ctx, ledger+"/", clientv3.WithPrefix(), clientv3.WithSort(clientv3.SortByCreateRevision, clientv3.SortAscend))
		if err != nil {
			return nil, err
		}
		if len(resp.Kvs) == n {
			return resp.Kvs, nil
		}
		time.Sleep(5 * time.Millisecond)
	}
}

// command runs a program as if under another lock, whose variables it must not take for its own.
func (c *tokenClients) command(ctx context.Context, program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir, cmd.WaitDelay = c.dir, time.Second
	cmd.Env = append(os.Environ(), "ETCDCTL_ENDPOINTS="+c.addr, "PATH="+c.dir+":"+c.tools+":"+os.Getenv("PATH"),
		"ETCD_LOCK_KEY=outer/1", "LATCHKEY_FENCING_TOKEN=1")
	return cmd
}

func printedToken(cmd *exec.Cmd) (int64, error) {
	out, err := cmd.CombinedOutput()
	if err != nil {
		return 0, fmt.Errorf("%w: %s", err, out)
	}
	return strconv.ParseInt(strings.TrimSpace(string(out)), 10, 64)
}

func (c *tokenClients) latchkeyLock(ctx context.Context) (int64, error) {
	return printedToken(c.command(ctx, c.latchkey, "lock", ledger, "--", "sh", "-c", "echo $LATCHKEY_FENCING_TOKEN"))
}

func (c *tokenClients) etcdctlLock(ctx context.Context) (int64, error) {
	return printedToken(c.command(ctx, "sh", "-c", c.recipe))
}

func (c *tokenClients) python(ctx context.Context) (int64, error) {
	return c.runPython(ctx, `import sys, latchkey
with latchkey.Client(sys.argv[1]) as client, client.lock(sys.argv[2], ttl=60) as grant:
    print(grant.token)`)
}

func (c *tokenClients) pythonDecorator(ctx context.Context) (int64, error) {
	return c.runPython(ctx, `import sys, latchkey
with latchkey.Client(sys.argv[1]) as client:
    @client.lock(sys.argv[2], ttl=60)
    def work():
        print(latchkey.current_grant().token)
    work()`)
}

func (c *tokenClients) runPython(ctx context.Context, program string) (int64, error) {
	cmd := exec.CommandContext(ctx, "/usr/bin/python3", "-B", "-c", program, c.addr, ledger)
	cmd.Env = append(os.Environ(), "PYTHONPATH=../../clients/python/src")
	return printedToken(cmd)
}

func (c *tokenClients) java(ctx context.Context) (int64, error) {
	java, err := harness.Java("testdata/Token.java")
	if err != nil {
		return 0, err
	}
	return printedToken(exec.CommandContext(ctx, java[0], append(java[1:], c.addr, ledger)...))
}

func (c *tokenClients) typeScript(ctx context.Context) (int64, error) {
	cmd := exec.CommandContext(ctx, "node", "--input-type=module", "-e", `import { Client } from "latchkey-client";
const [, endpoints, name] = process.argv;
await new Client({ endpoints }).withLock(name, { ttlMs: 60_000 }, async ({ token }) => console.log(String(token)));`, c.addr, ledger)
	cmd.Dir = c.npmPackage // a package can import itself by name
	return printedToken(cmd)
}

func (c *tokenClients) lockAPI(ctx context.Context) (int64, error) {
	var grant struct {
		Token   int64  `json:"fencing_token"`
		Session string `json:"session_id"`
	}
	err := c.post(ctx, "locks/acquire", `{"lock_key":"`+ledger+`","lease_time_ms":60000,"block_time_ms":600000}`, &grant)
	if err != nil {
		return 0, err
	}
	return grant.Token, c.post(ctx, "sessions/close", `{"session_id":"`+grant.Session+`"}`, new(any))
}

func (c *tokenClients) post(ctx context.Context, path, body string, into any) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+c.addr+"/api/v1/"+path, strings.NewReader(body))
	if err != nil {
		return err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("post %s: %s", path, resp.Status)
	}
	return json.NewDecoder(resp.Body).Decode(into)
}

func (c *tokenClients) goClient(ctx context.Context) (int64, error) {
	session, err := client.New(c.etcd).Open(ctx, time.Minute)
	if err != nil {
		return 0, err
	}
	defer func() { _ = session.Close(ctx) }()
	grant, err := session.Acquire(ctx, ledger)
	if err != nil {
		return 0, err
	}
	return int64(grant.Token()), nil
}

func (c *tokenClients) mutex(ctx context.Context) (int64, error) {
	session, err := concurrency.NewSession(c.etcd, concurrency.WithContext(ctx))
	if err != nil {
		return 0, err
	}
	defer func() { _ = session.Close() }()
	mutex := concurrency.NewMutex(session, ledger)
	if err := mutex.Lock(ctx); err != nil {
		return 0, err
	}
	resp, err := c.etcd.Get(ctx, mutex.Key())
	if err != nil {
		return 0, err
	}
	if len(resp.Kvs) == 0 {
		return 0, concurrency.ErrSessionExpired
	}
	return resp.Kvs[0].CreateRevision, nil
}

func (c *tokenClients) election(ctx context.Context) (int64, error) {
	session, err := concurrency.NewSession(c.etcd, concurrency.WithContext(ctx))
	if err != nil {
		return 0, err
	}
	defer func() { _ = session.Close() }()
	election := concurrency.NewElection(session, ledger)
	if err := election.Campaign(ctx, "candidate"); err != nil {
		return 0, err
	}
	return election.Rev(), nil
}

//go:build integration && clients

package contract

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"go.etcd.io/etcd/client/v3/concurrency"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/e2e/harness"
)

// recipeWait outlasts nginx's default timeouts of 60 s.
const recipeWait = 64 * time.Second

// runRecipe has every kind of caller wait behind the nginx configuration of docs/operate/proxies.md.
func runRecipe(t *testing.T, c cluster) {
	t.Helper()
	web, grpc := startRecipe(t, c)
	scenarios := []scenario{
		{"http", func(e *env) { plainWaiters(e, web, acquireByHTTP) }},
		{"grpc", func(e *env) { plainWaiters(e, grpc, acquireByGRPC) }},
		{"mutex", func(e *env) { plainWaiters(e, grpc, acquireByMutex) }},
	}
	for _, lang := range languages {
		scenarios = append(scenarios, scenario{lang.name, func(e *env) {
			if e.lang, e.command, e.endpoints = lang, lang.command(e.T), []string{web}; lang.grpc {
				e.endpoints = []string{grpc}
			}
			e.contend(shortTTL).survive(recipeWait)
		}})
	}
	runScenarios(t, env{cluster: c}, scenarios)
}

// startRecipe runs the page's configuration with other ports, and returns its two addresses.
func startRecipe(t *testing.T, c cluster) (web, grpc string) {
	t.Helper()
	page, err := os.ReadFile("../../docs/operate/proxies.md")
	check(t, err)
	_, config, _ := strings.Cut(string(page), "```nginx\n")
	config, _, _ = strings.Cut(config, "```")
	web, grpc = harness.FreeAddr(t), harness.FreeAddr(t)
	addrs := []string{
		"127.0.0.1:8080", web, "127.0.0.1:8081", grpc,
		"127.0.0.1:2379", c.nodes[0].Client, "127.0.0.1:2381", c.nodes[1].Client, "127.0.0.1:2383", c.nodes[2].Client,
	}
	for i := 0; i < len(addrs); i += 2 {
		if !strings.Contains(config, addrs[i]) {
			t.Fatalf("the nginx configuration of docs/operate/proxies.md does not have %s", addrs[i])
		}
	}
	runNginx(t, strings.NewReplacer(addrs...).Replace(config), grpc)
	return web, grpc
}

// plainWaiters queues one caller per node that does not use a Latchkey client, and so does not hide a proxy's timeout.
func plainWaiters(e *env, addr string, acquire func(context.Context, *env, string) error) {
	var waiters sync.WaitGroup
	defer waiters.Wait()
	ctx, cancel := context.WithTimeout(e.Context(), recipeWait+harness.LongWait)
	defer cancel()
	tokens, results := []int64{e.enqueue()}, make(chan error, len(e.nodes))
	for range e.nodes {
		waiters.Go(func() { results <- acquire(ctx, e, addr) })
		tokens = append(tokens, e.awaitEntry(len(tokens)+1))
	}
	select {
	case err := <-results:
		e.Fatalf("a wait ended early: %v", err)
	case <-time.After(recipeWait):
	}
	for i := range e.nodes {
		e.wantQueue(tokens[i:]...)
		e.forceRelease(tokens[i])
		check(e.T, <-results)
	}
}

func acquireByHTTP(ctx context.Context, e *env, addr string) error {
	body := fmt.Sprintf(`{"lock_key":%q,"lease_time_ms":60000,"block_time_ms":600000}`, e.name)
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+addr+"/api/v1/locks/acquire", strings.NewReader(body))
	if err != nil {
		return err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("acquire: %s", resp.Status)
	}
	return nil
}

func acquireByGRPC(ctx context.Context, e *env, addr string) error {
	locks := latchkeyv1.NewLocksClient(dial(e.T, addr).ActiveConnection())
	_, err := locks.Acquire(ctx, &latchkeyv1.AcquireRequest{LockKey: e.name, LeaseTimeMs: 60_000, BlockTimeMs: 600_000})
	return err
}

func acquireByMutex(ctx context.Context, e *env, addr string) error {
	session, err := concurrency.NewSession(dial(e.T, addr), concurrency.WithContext(ctx), concurrency.WithTTL(30))
	if err != nil {
		return err
	}
	return concurrency.NewMutex(session, e.name).Lock(ctx)
}

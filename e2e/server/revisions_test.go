//go:build integration

package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/backup/restore"
	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/e2e/harness"
)

// A sharded cluster at 40,000 lock operations per second must not overtake the clock from which a restore
// takes its first revision. Discarded revisions count too.
func TestRevisionsPerLockOperation(t *testing.T) {
	t.Parallel()
	const (
		operationsPerSecond = 40_000
		clients, cycles     = 32, 20
	)
	ctx, cancel := context.WithTimeout(t.Context(), 2*harness.LongWait)
	defer cancel()
	c, err := faults.New(faults.Options{Binary: serverBinary(t), Nodes: 3, Dir: t.TempDir(), Args: []string{"--initial-splits=b,c,d"}})
	succeed(t, err)
	defer c.Close()
	succeed(t, c.Start(ctx))
	client := harness.Dial(t, c.Endpoints()...)
	defer client.Close()
	revision := func() int64 {
		put, err := client.Put(ctx, "probe", "")
		return harness.Must(t, put, err).Header.Revision
	}
	api := latchkeyv1.NewLocksClient(client.ActiveConnection())
	for _, load := range []struct {
		locks   int
		delayMs int64
	}{{clients, 0}, {4, 0}, {clients, 1000}, {4, 1000}} {
		before := revision()
		var wg sync.WaitGroup
		for i := range clients {
			key, id := fmt.Sprintf("%c-%d", 'a'+i%4, i%load.locks), fmt.Sprint("client-", i)
			wg.Go(func() {
				for range cycles {
					got, err := api.Acquire(ctx, &latchkeyv1.AcquireRequest{
						LockKey: key, ClientId: id, LeaseTimeMs: 60_000, BlockTimeMs: 60_000, LockDelayMs: load.delayMs,
					})
					if err == nil && got.Acquired {
						_, err = api.Release(ctx, &latchkeyv1.ReleaseRequest{LockKey: key, ClientId: id, FencingToken: got.Grants[0].FencingToken})
					}
					if err != nil || !got.Acquired {
						t.Errorf("lock %s: %v, %v", key, got, err)
						return
					}
				}
			})
		}
		wg.Wait()
		each := float64(revision()-before) / (2 * clients * cycles)
		t.Logf("%+v: %.2f revisions per operation", load, each)
		if each*operationsPerSecond > restore.RevisionsPerSecond {
			t.Errorf("%+v: the cluster overtakes the clock", load)
		}
	}
}

// throughLua returns a revision as Lua's cjson sends it back: formatted with %.14g.
func throughLua(rev int64) string { return fmt.Sprintf("%.14g", float64(rev)) }

// A client that writes numbers with 14 digits can compare and swap on a restored cluster.
func TestRestoredRevisionsSurviveLua(t *testing.T) {
	t.Parallel()
	p := unstarted(t)
	restoreInto(t, p)
	p.Start()
	client := p.Client()
	defer client.Close()
	for range 20 {
		put, err := client.Put(t.Context(), "k", "")
		succeed(t, err)
		rev := throughLua(put.Header.Revision)
		txn := `{"compare":[{"key":"aw==","target":"MOD","mod_revision":` + rev + `}]}`
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+p.Addr+"/v3/kv/txn", strings.NewReader(txn))
		succeed(t, err)
		resp, err := http.DefaultClient.Do(req)
		succeed(t, err)
		body, err := io.ReadAll(resp.Body)
		succeed(t, errors.Join(err, resp.Body.Close()))
		var result struct{ Succeeded bool }
		if err := json.Unmarshal(body, &result); err != nil || !result.Succeeded {
			t.Fatalf("revision %d, sent as %s: %s", put.Header.Revision, rev, body)
		}
	}
}

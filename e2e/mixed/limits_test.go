//go:build integration

package mixed

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

// smallBudgets are small enough for one burst of a neighbor to fill them.
var smallBudgets = []string{
	"--budget-calls=8", "--budget-writes=2", "--budget-streams=10", "--budget-watchers=64", "--budget-keepalives=2", "--budget-cpu=1",
	"--budget-request-bytes=32768", "--budget-response-bytes=524288", "--budget-event-bytes=65536",
}

// The limits of the tenants. Each leaves room for the usual queue of a lock.
const (
	maxKeys            = 16
	maxBytes           = 16 << 10
	maxWritesPerSecond = 40
)

// tenantOf returns the prefix that a lock shares with its neighbor's keys.
func tenantOf(lock string) string { return lock[:strings.Index(lock, "/")+1] }

// setQuotas gives three locks one kind of limit each, and the fourth all of them.
func (e *env) setQuotas(t *testing.T, c *clientv3.Client) {
	t.Helper()
	keys, bytes, writes := int64(maxKeys), int64(maxBytes), int64(maxWritesPerSecond)
	for i, r := range []*latchkeyv1.SetQuotaRequest{
		{MaxKeys: &keys}, {MaxBytes: &bytes}, {MaxWritesPerSecond: &writes}, {MaxKeys: &keys, MaxBytes: &bytes, MaxWritesPerSecond: &writes},
	} {
		r.Prefix = []byte(tenantOf(e.locks[i]))
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		_, err := latchkeyv1.NewQuotasClient(c.ActiveConnection()).SetQuota(ctx, r)
		cancel()
		must(t, err)
	}
}

// The reasons for a refusal.
const (
	overKeys   = "key quota"
	overBytes  = "byte quota"
	overRate   = "write rate"
	overBudget = "budget"
)

// reasonOf returns why a call was refused, or "". It reads the text, which all APIs and clients pass on.
func reasonOf(err error) string {
	switch text := fmt.Sprint(err); {
	case strings.Contains(text, "too many requests"):
		return overBudget
	case !strings.Contains(text, "quota exceeded"):
		return ""
	case strings.Contains(text, "per second"):
		return overRate
	case strings.Contains(text, " keys;"):
		return overKeys
	default:
		return overBytes
	}
}

// tally counts events by name. It is safe for concurrent use.
type tally struct {
	mu     sync.Mutex
	counts map[string]int64
}

func (c *tally) add(name string, n int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.counts == nil {
		c.counts = make(map[string]int64)
	}
	c.counts[name] += n
}

func (c *tally) snapshot() map[string]int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return maps.Clone(c.counts)
}

// expected reports whether err is a refusal in a cluster with limits.
func (e *env) expected(err error) bool { return e.limited && reasonOf(err) != "" }

// refused is expected for a worker's call, and counts the refusal.
func (e *env) refused(err error) bool {
	if !e.expected(err) {
		return false
	}
	e.pressure.add("workers: "+reasonOf(err), 1)
	return true
}

// retry repeats a call while it is refused, until ctx ends.
func (e *env) retry(ctx context.Context, call func() error) error {
	for {
		if err := call(); !e.refused(err) {
			return err
		}
		if err := pause(ctx, 50*time.Millisecond); err != nil {
			return err
		}
	}
}

// sampleBudgets adds up the nodes' waits and refusals until ctx ends. A restart resets a node's counters, so the sums
// are lower bounds.
func (e *env) sampleBudgets(ctx context.Context) {
	last := make(map[[2]string]int64)
	for pause(ctx, time.Second) == nil {
		for _, node := range e.nodes {
			counters, _ := budgetCounters(ctx, node) // the node may be down
			for name, now := range counters {
				if before := last[[2]string{node, name}]; now > before {
					e.pressure.add(name, now-before)
				}
				last[[2]string{node, name}] = now
			}
		}
	}
}

// budgetCounters returns a node's counters under names such as "waits: calls".
func budgetCounters(ctx context.Context, node string) (map[string]int64, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+node+"/metrics", http.NoBody)
	if err != nil {
		return nil, err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	counters, lines := make(map[string]int64), bufio.NewScanner(resp.Body)
	for lines.Scan() {
		for _, kind := range []string{"waits", "refusals"} {
			if rest, ok := strings.CutPrefix(lines.Text(), "latchkey_budget_"+kind+`_total{budget="`); ok {
				budget, value, _ := strings.Cut(rest, `"} `)
				n, parsing := strconv.ParseFloat(value, 64)
				counters[kind+": "+budget], err = int64(n), errors.Join(err, parsing)
			}
		}
	}
	if err := errors.Join(err, lines.Err(), resp.Body.Close()); err != nil {
		return nil, err
	}
	return counters, nil
}

// missingPressure returns the refusals and waits that a run with limits needs and has not seen yet.
func (e *env) missingPressure() []string {
	if !e.limited {
		return nil
	}
	seen := e.pressure.snapshot()
	return slices.DeleteFunc([]string{
		"workers: " + overKeys, "workers: " + overBytes, "workers: " + overRate, "workers: " + overBudget, refusedLeaders,
		"waits: calls", "waits: writes", "waits: requests", "refusals: streams", "refusals: lock_waiters", "refusals: watchers",
	}, func(name string) bool { return seen[name] > 0 })
}

// awaitPressure extends a run after its faults until every limit has had an effect.
func (e *env) awaitPressure(t *testing.T) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	for len(e.missingPressure()) > 0 {
		if pause(ctx, 100*time.Millisecond) != nil {
			t.Errorf("the test did not reach its precondition; it saw none of %q", e.missingPressure())
			return
		}
	}
}

// logPressure prints the refusals and waits.
func (e *env) logPressure(t *testing.T) {
	t.Helper()
	seen := e.pressure.snapshot()
	for _, name := range slices.Sorted(maps.Keys(seen)) {
		t.Logf("%s: %d", name, seen[name])
	}
}

package command

import (
	"context"
	"fmt"
	"math/rand/v2"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/latchkey-db/latchkey/internal/base/timing"
)

func TestUsageSuggestsTheSeparator(t *testing.T) {
	t.Parallel()
	n := startLiveNode(t)
	n.put("hog/a", "")
	n.run("usage hog", 0, `latchkey usage "hog/"`)
	if out := n.run("usage hog/", 0, "hog/a"); strings.Contains(out, "separator") {
		t.Error(out)
	}
}

func TestSplitCommandsCanBePasted(t *testing.T) {
	for key, want := range map[string]string{
		"/jobs/7/": "/jobs/7/", "a b/$x!*": "'a b/$x!*'", "=a": "'=a'", "~": "'~'",
		"-a": "--hex 2d61", "a'": "--hex 6127", `a\`: "--hex 615c", "a\n": "--hex 610a", "\xff": "--hex ff", "é": "--hex c3a9",
	} {
		if got := splitCommand(nil, []byte(key), false); got != "latchkey shard split "+want {
			t.Errorf("%q: got %s, want %s", key, got, want)
		}
	}
	flags := newConnectionFlags(new(connection)).set
	if err := flags.Parse([]string{"--endpoints=a:1,b:2", "--user=root:secret", "--password=secret", "--auth-jwt-token=secret", "--cacert=it's"}); err != nil {
		t.Fatal(err)
	}
	const want = `latchkey shard split --cacert='it'\''s' --endpoints=a:1,b:2 --user=root k`
	if got := splitCommand(targetFlags(flags), []byte("k"), false); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// The lock is idle while the writes are sampled, so only the store reveals it.
func TestUsageSuggestsASplitKeyOutsideLocks(t *testing.T) {
	t.Parallel()
	n := startLiveNode(t)
	session, err := concurrency.NewSession(n.Client, concurrency.WithTTL(600))
	n.must(session, err)
	mutex := concurrency.NewMutex(session, "jobs")
	n.must(nil, mutex.Lock(t.Context()))
	n.run("placement set --window 1s --split-load 20", 0, "off")
	ctx, stop := context.WithTimeout(t.Context(), 2*time.Minute)
	var load sync.WaitGroup
	defer load.Wait()
	defer stop()
	await := func(command, pattern string) []string {
		t.Helper()
		for {
			out := n.run(command, 0, "")
			if match := regexp.MustCompile(pattern).FindStringSubmatch(out); match != nil {
				return match
			}
			if !timing.Sleep(ctx, 200*time.Millisecond) {
				t.Fatalf("%s: want %s, got\n%s", command, pattern, out)
			}
		}
	}
	await("usage", "none: too little load")
	for range 8 {
		load.Go(func() {
			for timing.Sleep(ctx, 10*time.Millisecond) {
				_, _ = n.Client.Put(ctx, fmt.Sprint("jobs/", rand.IntN(100)), "") // the test ends the last one
			}
		})
	}
	await("usage", `none: its writes lie among the keys of the lock "jobs"`)
	await("placement status", `WRITE LATENCY\n2 .* [\d.]+ ms\n`)
	n.must(nil, mutex.Unlock(t.Context()))
	n.run("placement set --auto-shard on", 0, "on")
	await("usage", `jobs/\d+"?\n\nAutomatic sharding is on, .*\n$`)
	n.run("placement set --auto-shard off", 0, "off")
	match := await("usage", `A split helps only if .*\n.*\n  latchkey (shard split (jobs/\d+))\n`)
	n.run(match[1], 0, `"`+match[2]+`"`)
}

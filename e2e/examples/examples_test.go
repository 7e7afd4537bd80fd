//go:build integration

package examples

import (
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

func TestMain(m *testing.M) {
	testenv.SetParallel(8)
	os.Exit(harness.Run(m))
}

// The examples use different locks, so they share one cluster.
func TestExamples(t *testing.T) {
	t.Parallel()
	dev := harness.StartDev(t)
	etcd := harness.Dial(t, dev.Endpoints...)
	t.Cleanup(func() { _ = etcd.Close() })
	for name, example := range map[string]struct {
		check func(*testing.T, Program, *clientv3.Client)
		// slow has the arguments with which the example runs until Ctrl-C.
		slow []string
	}{
		"mutex":     {check: checkMutex},
		"election":  {check: checkElection, slow: []string{"-term", "1h"}},
		"job":       {check: checkJob},
		"do":        {check: checkDo},
		"config":    {check: checkConfig},
		"discovery": {check: checkDiscovery},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := Build(t, "../../examples/"+name)
			t.Run("cluster", func(t *testing.T) {
				t.Parallel()
				example.check(t, p.On(dev.Endpoints...), etcd)
			})
			t.Run("no cluster", func(t *testing.T) {
				t.Parallel()
				p.CheckWithoutCluster(t)
			})
			if name == "mutex" || name == "election" { // only these use a plain clientv3 client
				t.Run("outage", func(t *testing.T) {
					t.Parallel()
					checkInterruptDuringOutage(t, p, example.slow...)
				})
				t.Run("dead connection", func(t *testing.T) {
					t.Parallel()
					checkDeadConnection(t, p)
				})
			}
		})
	}
}

// queue returns the holder and the waiters of a lock.
func queue(t *testing.T, etcd *clientv3.Client, name string) []*mvccpb.KeyValue {
	t.Helper()
	resp, err := etcd.Get(t.Context(), name+"/", clientv3.WithPrefix(), clientv3.WithSort(clientv3.SortByCreateRevision, clientv3.SortAscend))
	return harness.Must(t, resp, err).Kvs
}

// awaitQueue waits until a lock's queue has n entries, and returns them.
func awaitQueue(t *testing.T, etcd *clientv3.Client, name string, n int) []*mvccpb.KeyValue {
	t.Helper()
	for end := time.Now().Add(harness.LongWait); ; time.Sleep(20 * time.Millisecond) {
		entries := queue(t, etcd, name)
		if len(entries) >= n {
			return entries
		}
		if time.Now().After(end) {
			t.Fatalf("the queue is %v, want %d entries", entries, n)
		}
	}
}

func checkReleased(t *testing.T, etcd *clientv3.Client, name string) {
	t.Helper()
	if left := queue(t, etcd, name); len(left) > 0 {
		t.Errorf("the example has left %v", left)
	}
}

func checkMutex(t *testing.T, p Program, etcd *clientv3.Client) {
	t.Helper()
	const name = "examples/ledger"
	// Worker a has to wait, so that the revision in its mutex's header differs from its token.
	session, err := concurrency.NewSession(etcd)
	holder := concurrency.NewMutex(harness.Must(t, session, err), name)
	harness.Must(t, "lock", holder.Lock(t.Context()))
	joins := etcd.Watch(t.Context(), name+"/", clientv3.WithPrefix(), clientv3.WithFilterDelete(), clientv3.WithRev(holder.Header().Revision+1))
	nextToken := func() int64 {
		select {
		case resp := <-joins:
			return harness.Must(t, resp, resp.Err()).Events[0].Kv.CreateRevision
		case <-time.After(harness.LongWait):
			t.Fatal("no worker has joined the queue")
			return 0
		}
	}
	run := p.Start(t, 1)
	a := nextToken()
	harness.Must(t, "unlock", session.Close())
	b := nextToken()
	want := fmt.Sprintf(`^a writes with token %d\na pauses.*\nb writes with token %d\na resumes.*\na writes with token %[1]d\n`+
		`the ledger rejects it.*\nthe ledger has the entries \[a b\]\n$`, a, b)
	if !regexp.MustCompile(want).MatchString(run.Succeeds()) {
		t.Errorf("the output does not match %q", want)
	}
	checkReleased(t, etcd, name)

	run = p.Start(t, 1)
	run.Await("a pauses")
	run.Interrupt()
	checkReleased(t, etcd, name)
}

func checkElection(t *testing.T, p Program, etcd *clientv3.Client) {
	t.Helper()
	const name = "examples/leader"
	CheckTerms(t, p.Start(t, 2, "-term", "300ms").Succeeds(), 6)
	checkReleased(t, etcd, name)

	// The leader and the first waiter lose their sessions. The leader stops, and only the last candidate takes over.
	run := p.Start(t, 1, "-term", "1h")
	first := run.Await(`(\w) leads with token (\d+)\n`)
	candidates := awaitQueue(t, etcd, name, 3)
	if token := strconv.FormatInt(candidates[0].CreateRevision, 10); first[2] != token {
		t.Errorf("the leader's token is %s, want %s", first[2], token)
	}
	for _, i := range []int{1, 0} {
		resp, err := etcd.Revoke(t.Context(), clientv3.LeaseID(candidates[i].Lease))
		harness.Must(t, resp, err)
	}
	run.Await(first[1] + " stops leading")
	run.Await(fmt.Sprintf("%s leads with token %d\n", candidates[2].Value, candidates[2].CreateRevision))
	if out := run.Interrupt(); strings.Count(out, "leads") != 2 || strings.Count(out, "stops") != 2 {
		t.Error("want two terms, both of which have ended")
	}
	checkReleased(t, etcd, name)
}

func checkJob(t *testing.T, p Program, etcd *clientv3.Client) {
	t.Helper()
	const name = "examples/report"
	now := time.Now()
	start := func(copies int, due time.Time) *Run { return p.Start(t, copies, "-tick", due.Format(time.RFC3339)) }
	expect := func(out string, runs, skips int) {
		t.Helper()
		if strings.Count(out, "runs the report") != runs || strings.Count(out, "skips") != skips {
			t.Errorf("want %d runs and %d skips:\n%s", runs, skips, out)
		}
	}
	expect(p.Start(t, 1).Succeeds(), 1, 2)

	tick := now.Add(-5 * time.Minute)
	expect(start(2, tick).Succeeds(), 1, 5)
	// The claim outlives its process, and does not depend on the worker's time zone.
	expect(start(1, tick.In(time.FixedZone("", 5*3600+1800))).Succeeds(), 0, 3)
	expect(start(1, now.Add(-31*time.Minute)).Fails("too late"), 0, 2)
	expect(start(1, now.Add(time.Hour)).Fails("not due yet"), 0, 0)
	checkReleased(t, etcd, name)

	// An earlier run still has the job's lock.
	session, err := concurrency.NewSession(etcd)
	harness.Must(t, "lock", concurrency.NewMutex(harness.Must(t, session, err), name).Lock(t.Context()))
	defer session.Close()
	expect(start(1, now.Add(-6*time.Minute)).Fails("run "+name+"@"), 0, 2)
}

// Package concurrency retries its cleanup without a deadline, which must not keep a program from ending.
func checkInterruptDuringOutage(t *testing.T, p Program, args ...string) {
	t.Helper()
	node := harness.NewProcess(t)
	// As with the default endpoints and a single node, two addresses have no server.
	run := p.On(node.Addr, harness.FreeAddr(t), harness.FreeAddr(t)).Start(t, 1, args...)
	run.Await("with token")
	node.Kill()
	run.Interrupt()
}

// A connection to a paused node stays open and silent. Only a gRPC keepalive makes etcd's client leave it.
func checkDeadConnection(t *testing.T, p Program) {
	t.Helper()
	link := harness.NewLink(t, harness.NewProcess(t).Addr)
	run := p.On(link.Addr).Start(t, 1)
	run.Await("with token")
	if link.Silence() == 0 {
		t.Fatal("the example has no connection")
	}
	run.Ends() // it fails if a write was in flight
}

func TestMutexNamesALostSession(t *testing.T) {
	t.Parallel()
	node := harness.NewProcess(t)
	etcd := harness.Dial(t, node.Addr)
	defer etcd.Close()
	session, err := concurrency.NewSession(etcd)
	harness.Must(t, "lock", concurrency.NewMutex(harness.Must(t, session, err), "examples/ledger").Lock(t.Context()))
	run := Build(t, "../../examples/mutex").On(node.Addr).Start(t, 1)
	revoked, err := etcd.Revoke(t.Context(), clientv3.LeaseID(awaitQueue(t, etcd, "examples/ledger", 2)[1].Lease))
	harness.Must(t, revoked, err)
	run.Fails(concurrency.ErrSessionExpired.Error())
}

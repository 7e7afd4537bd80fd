package command

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/stats"

	"github.com/latchkey-db/latchkey/cmd/command/undo"
	"github.com/latchkey-db/latchkey/internal/format/queue"
	"github.com/latchkey-db/latchkey/latchkeytest"
)

// liveNode runs commands against a server in this process.
type liveNode struct {
	*latchkeytest.Server

	t   *testing.T
	dir string
}

func startLiveNode(t *testing.T, flags ...string) *liveNode {
	t.Helper()
	return &liveNode{Server: latchkeytest.Start(t, flags...), t: t, dir: t.TempDir()}
}

func (n *liveNode) must(_ any, err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

// run checks a command's exit code and a part of its output. "@" stands for the test's directory.
func (n *liveNode) run(line string, code int, part string) string {
	n.t.Helper()
	got, out := execute(n.t, strings.ReplaceAll(line, "@", n.dir+"/"), "ETCDCTL_ENDPOINTS="+n.Endpoint, "ETCDCTL_COMMAND_TIMEOUT=1m")
	if got != code || !strings.Contains(out, part) {
		n.t.Fatalf("%s: exit code %d, want %d and %q:\n%s", line, got, code, part, out)
	}
	return out
}

func (n *liveNode) put(key, value string, opts ...clientv3.OpOption) int64 {
	n.t.Helper()
	resp, err := n.Client.Put(n.t.Context(), key, value, opts...)
	n.must(resp, err)
	return resp.Header.Revision
}

// remove deletes a prefix, and returns the revision before that.
func (n *liveNode) remove(prefix string) int64 {
	n.t.Helper()
	resp, err := n.Client.Delete(n.t.Context(), prefix, clientv3.WithPrefix())
	n.must(resp, err)
	return resp.Header.Revision - 1
}

func (n *liveNode) lease(ttl int64) clientv3.OpOption {
	n.t.Helper()
	resp, err := n.Client.Grant(n.t.Context(), ttl)
	n.must(resp, err)
	return clientv3.WithLease(resp.ID)
}

func (n *liveNode) holds(want map[string]string) {
	n.t.Helper()
	resp, err := n.Client.Get(n.t.Context(), "", clientv3.WithPrefix())
	n.must(resp, err)
	got := make(map[string]string)
	for _, kv := range resp.Kvs {
		got[string(kv.Key)] = string(kv.Value)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		n.t.Fatalf("keys (-want +got):\n%s", diff)
	}
}

func TestUndo(t *testing.T) {
	for _, source := range []string{"history", "backup"} {
		t.Run(source, func(t *testing.T) {
			t.Parallel()
			n := startLiveNode(t, "--initial-splits=p/m")
			lease := n.lease(600)
			for _, key := range []string{"o", "p/\x1b[2J\n\xff", "p/changed", "p/now-leased", "p/same", "p/z", "q"} {
				n.put(key, "old")
			}
			n.put("p/lock/1", "old", lease)
			n.put("p/lock/mirrored", queue.ValuePrefix+"{}")
			stream, err := n.Client.Snapshot(t.Context())
			n.must(stream, err)
			saved, err := io.ReadAll(stream)
			n.must(stream.Close(), err)
			n.must(nil, os.WriteFile(filepath.Join(n.dir, "backup"), saved, 0o600))
			n.remove("p/z")
			n.put("p/z", "old")
			rev := n.remove("")
			n.put("p/same", "old")
			n.put("p/changed", "new")
			n.put("p/zz", "new")
			n.put("p/now-leased", "new", lease)
			n.put("p/lock/2", "new", lease)

			if row := strings.Fields(n.run("undo find p/ --limit 1", 0, ""))[6:9]; !cmp.Equal(row, []string{fmt.Sprint(rev), "5", `"p/\x1b[2J\n\xff"`}) {
				t.Errorf("found %q, want revision %d", row, rev)
			}
			from := fmt.Sprint(" --revision ", rev)
			if source == "backup" {
				n.must(n.Client.Compact(t.Context(), rev+1))
				n.run("undo plan p/ --output @plan"+from, 1, "with --backup")
				n.run("undo find p/", 0, fmt.Sprint("starts at revision ", rev+1))
				from = " --backup @backup"
			}
			n.run("undo plan --hex 702f --output @other"+from, 0, "create 702f7a\nkeep   702f7a7a\n2 to create, 0 to update, 0 to delete")
			n.run("undo plan p/ --output @other"+from, 1, "file exists")
			n.run("undo plan p/ --output @plan --overwrite"+from, 0, `create "p/\x1b[2J\n\xff"
update "p/changed"
skip   "p/lock/1"
skip   "p/lock/2"
skip   "p/lock/mirrored"
skip   "p/now-leased"
create "p/z"
delete "p/zz"
`)
			n.holds(map[string]string{"p/same": "old", "p/changed": "new", "p/zz": "new", "p/now-leased": "new", "p/lock/2": "new"})
			for range 2 {
				n.run("undo apply @plan", 0, "4 done, 0 in conflict")
				n.holds(map[string]string{"p/\x1b[2J\n\xff": "old", "p/same": "old", "p/changed": "old", "p/z": "old", "p/now-leased": "new", "p/lock/2": "new"})
			}
		})
	}
}

func TestUndoKeepsWritesAfterThePlan(t *testing.T) {
	t.Parallel()
	n := startLiveNode(t)
	for _, key := range []string{"p/created", "p/flickered", "p/quiet", "p/updated"} {
		n.put(key, "old")
	}
	rev := n.remove("p/")
	n.put("p/updated", "new")
	n.put("p/leased", "new")
	n.run(fmt.Sprint("undo plan p/ --output @plan --overwrite --revision ", rev), 0, "3 to create, 1 to update, 1 to delete")
	for _, key := range []string{"p/created", "p/flickered", "p/updated"} {
		n.put(key, "later")
	}
	n.remove("p/flickered")
	n.put("p/leased", "new", n.lease(600))
	n.run("undo apply @plan", 1, "1 done, 4 in conflict")
	n.remove("p/quiet")
	n.run("undo apply @plan", 1, `conflict "p/quiet"`)
	want := map[string]string{"p/created": "later", "p/updated": "later", "p/leased": "new"}
	n.holds(want)

	n.must(n.Client.Compact(t.Context(), n.put("p/created", "later")))
	n.run("undo apply @plan", 1, "pass --ignore-compaction")
	n.holds(want)
	n.run("undo apply @plan --ignore-compaction", 1, "2 done, 3 in conflict")
	want["p/quiet"], want["p/flickered"] = "old", "old"
	n.holds(want)
}

func TestUndoWithinLimits(t *testing.T) {
	t.Parallel()
	const limit = 1 << 20
	n := startLiveNode(t, "--initial-splits=p/050", "--max-txn-ops=20", fmt.Sprint("--max-request-bytes=", limit))
	want := make(map[string]string)
	for i := range 160 {
		key := fmt.Sprintf("p/%03d", i)
		want[key] = strings.Repeat("x", i/140*(limit-1000)) // the last 20 overflow a page
		n.put(key, want[key])
	}
	n.put("p/"+strings.Repeat("0", 2000), strings.Repeat("x", limit-3000)) // fits only without a comparison
	rev := n.remove("p/")
	n.run("undo find p/", 0, " 161 ")
	n.run(fmt.Sprint("undo plan p/ --output @plan --revision ", rev), 0, "161 to create")
	n.run("quota set p/ --keys 1", 0, "")
	n.run("undo apply @plan", 1, "quota")
	n.run("quota remove p/", 0, "")
	n.run("quota set p/01 --writes-per-second 5", 0, "")
	n.run("undo apply @plan", 1, "160 done, 0 in conflict\nlatchkey undo: some changes are too large")
	n.holds(want)
}

func TestUndoLeavesRoomInTheStore(t *testing.T) {
	t.Parallel()
	n := startLiveNode(t, "--quota-backend-bytes=2000000", "--compact-near-quota=false")
	for i := range 6 {
		n.put(fmt.Sprint("p/", i), strings.Repeat("x", 200_000))
	}
	n.run(fmt.Sprint("undo plan p/ --output @plan --revision ", n.remove("p/")), 0, "6 to create")
	n.run("undo apply @plan", 1, "90% of its quota")
	n.must(n.Client.Compact(t.Context(), n.put("other", ""), clientv3.WithCompactPhysical()))
	n.run("undo apply @plan --ignore-compaction", 0, "6 done")
}

func TestUndoNeedsOnlyThePrefix(t *testing.T) {
	t.Parallel()
	n, ctx := startLiveNode(t, "--bcrypt-cost=4"), t.Context()
	n.put("p/a", "old")
	rev := n.remove("p/")
	for name, permission := range map[string]clientv3.PermissionType{
		"root": 0, "reader": clientv3.PermissionType(clientv3.PermRead), "writer": clientv3.PermissionType(clientv3.PermReadWrite),
	} {
		n.must(n.Client.RoleAdd(ctx, name))
		n.must(n.Client.RoleGrantPermission(ctx, name, "p/", "p0", permission))
		n.must(n.Client.UserAdd(ctx, name, "secret"))
		n.must(n.Client.UserGrantRole(ctx, name, name))
	}
	n.must(n.Client.AuthEnable(ctx))
	n.run("undo find p --user reader:secret", 1, "permission denied")
	n.run("undo find p/ --user reader:secret", 0, `"p/a"`)
	n.run(fmt.Sprint("undo plan p/ --user reader:secret --output @plan --revision ", rev), 0, "1 to create")
	n.run("undo apply @plan --user reader:secret", 1, "permission denied")
	n.run("undo apply @plan --user writer:secret", 0, "1 done")
}

func TestUndoRejectsBadInput(t *testing.T) {
	t.Parallel()
	n := startLiveNode(t)
	n.put("p/a", "old")
	n.run(fmt.Sprint("undo plan p/ --output @plan --revision ", n.remove("p/")), 0, "1 to create")
	for _, line := range []string{
		"plan p/ --output @x", "plan p/ --revision 1", "plan p/ --output @x --revision 1 --backup b", "find p/ --limit 0",
	} {
		n.run("undo "+line, exitUsage, "see --help")
	}
	n.run("undo plan p/ --output @x --revision 1000", 1, "future revision")
	plan, err := os.ReadFile(filepath.Join(n.dir, "plan"))
	n.must(plan, err)
	for size := range plan {
		n.must(nil, os.WriteFile(filepath.Join(n.dir, "cut"), plan[:size], 0o600))
		n.run("undo apply @cut", 1, "not a complete plan")
	}
	n.holds(map[string]string{})
	other := startLiveNode(t, "--initial-cluster-token=other")
	for range 5 {
		other.put("k", "")
	}
	n.run("undo apply @plan --endpoints "+other.Endpoint, 1, "another cluster")
}

func TestUndoFindCountsOmittedDeletions(t *testing.T) {
	t.Parallel()
	n := startLiveNode(t)
	for range 23 {
		n.put("p/a", "")
		n.put("p/b", "")
		n.remove("p/")
	}
	n.run("undo find p/", 0, "omits the earliest 3 of 23 deletions; to see all, pass --limit 23")
	if out := n.run("undo find p/ --limit 23", 0, ""); strings.Contains(out, "omits") || strings.Count(out, "p/a") != 23 {
		t.Error(out)
	}
}

// onOutput is an output stream that calls a function for each write.
type onOutput func(text string) error

func (f onOutput) Write(p []byte) (int, error) { return len(p), f(string(p)) }

func TestUndoPlanAppearsOnlyWhenComplete(t *testing.T) {
	t.Parallel()
	n := startLiveNode(t)
	n.put("p/a", "old")
	path := filepath.Join(n.dir, "plan")
	args := []string{"undo", "plan", "p/", "--endpoints", n.Endpoint, "--command-timeout=1m", "--output", path, "--revision", fmt.Sprint(n.remove("p/"))}
	closed := onOutput(func(string) error {
		if _, err := os.Lstat(path); err == nil {
			t.Error("the incomplete plan is visible")
		}
		return io.ErrClosedPipe
	})
	rival := onOutput(func(string) error { return os.WriteFile(path, []byte("rival"), 0o600) })
	for files, out := range []onOutput{closed, rival} {
		code := Run(t.Context(), args, Streams{Out: out, Err: io.Discard})
		if left, _ := os.ReadDir(n.dir); code != exitFailed || len(left) != files {
			t.Errorf("exit code %d and files %v, want %d files", code, left, files)
		}
	}
	if kept, _ := os.ReadFile(path); string(kept) != "rival" {
		t.Error("the plan replaced another file")
	}
	n.run("undo plan q/ --output @empty --revision 1", 0, "nothing to apply")
}

func TestUndoFindFetchesNoValues(t *testing.T) {
	t.Parallel()
	n := startLiveNode(t, "--initial-splits=p/5")
	const size = 100_000
	for i := range 10 {
		n.put(fmt.Sprint("p/", i), strings.Repeat("x", size))
	}
	n.put("p/mirrored", queue.ValuePrefix+strings.Repeat("x", size))
	n.remove("p/")
	received := 0
	conn, err := grpc.NewClient(n.Endpoint, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithStatsHandler(byteCounter{&received}))
	n.must(conn, err)
	defer conn.Close()
	var steps []string
	found, _, _, err := undo.NewStore(conn, time.Minute, func(step string) { steps = append(steps, step) }).Find(t.Context(), []byte("p/"), 1)
	if err != nil || len(found) != 1 || found[0].Keys != 10 || received >= size || len(steps) == 0 {
		t.Errorf("found %v, %v in %d bytes, with the progress %q", found, err, received, steps)
	}
}

// byteCounter adds up the sizes of a client's responses.
type byteCounter struct{ received *int }

func (byteCounter) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context   { return ctx }
func (byteCounter) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context { return ctx }
func (byteCounter) HandleConn(context.Context, stats.ConnStats)                       {}

func (c byteCounter) HandleRPC(_ context.Context, s stats.RPCStats) {
	if in, ok := s.(*stats.InPayload); ok {
		*c.received += in.Length
	}
}

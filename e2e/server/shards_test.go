//go:build integration

package server

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// shardAdmin uses a server's shard API.
type shardAdmin struct {
	*harness.Served
	t *testing.T
}

// call sends an HTTP request, a POST if it has a body, with headers given as name and value.
func (a shardAdmin) call(path, body string, headers ...string) (code int, response string) {
	a.t.Helper()
	method := http.MethodGet
	if body != "" {
		method = http.MethodPost
	}
	req, err := http.NewRequestWithContext(a.Bound(), method, "http://"+a.Addr+path, strings.NewReader(body))
	harness.Must(a.t, req, err)
	for i := 0; i < len(headers); i += 2 {
		req.Header.Set(headers[i], headers[i+1])
	}
	resp, err := http.DefaultClient.Do(req)
	defer harness.Must(a.t, resp, err).Body.Close()
	text, err := io.ReadAll(resp.Body)
	return resp.StatusCode, string(harness.Must(a.t, text, err))
}

func (a shardAdmin) want(code int, text, path, body string, headers ...string) {
	a.t.Helper()
	if got, response := a.call(path, body, headers...); got != code || !strings.Contains(response, text) {
		a.t.Errorf("%s %.80s: got %d %s; want %d with %q", path, body, got, response, code, text)
	}
}

func (a shardAdmin) await(text, path string) {
	a.t.Helper()
	harness.Must(a.t, text, harness.UntilDone(a.Bound(), func() error {
		if _, response := a.call(path, ""); !strings.Contains(response, text) {
			return fmt.Errorf("%s lacks %q: %s", path, text, response)
		}
		return nil
	}))
}

// command returns a subcommand of latchkey shard, unless the first argument names another command.
func (a shardAdmin) command(args ...string) *exec.Cmd {
	a.t.Helper()
	bin, err := harness.Server()
	if args[0] != "placement" && args[0] != "quota" && args[0] != "lock" && args[0] != "usage" {
		args = append([]string{"shard"}, args...)
	}
	cmd := exec.CommandContext(a.Bound(), harness.Must(a.t, bin, err), args...)
	cmd.Env = []string{"ETCDCTL_ENDPOINTS=" + a.Addr, "ETCDCTL_COMMAND_TIMEOUT=30s"}
	return cmd
}

// run checks a command's exit status and matches its output.
func (a shardAdmin) run(code int, pattern string, args ...string) {
	a.t.Helper()
	cmd := a.command(args...)
	out, _ := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != code || !regexp.MustCompile(pattern).Match(out) {
		a.t.Errorf("shard %q: got status %d and %s; want %d and %s", args, cmd.ProcessState.ExitCode(), out, code, pattern)
	}
}

// patient keeps a slow machine from aborting a reshard.
const patient = "--election-timeout=5000"

const shardsPath, splitPath, mergePath = "/api/v1/shards", "/api/v1/shards/split", "/api/v1/shards/merge"

func TestShardRequestsAreValidated(t *testing.T) {
	t.Parallel()
	a := shardAdmin{harness.Serve(t, "--initial-splits", "m"), t}
	var many []string
	for i := range 255 {
		many = append(many, fmt.Sprintf(`"k%d"`, i))
	}
	for _, tc := range []struct {
		path, body string
		code       int
		text       string
	}{
		{splitPath, `{}`, 400, "at least one key"},
		{splitPath, `{"keys":[""]}`, 400, "it is empty"},
		{splitPath, `{"keys":"a"}`, 400, "array of strings"},
		{splitPath, `{"key":"a"}`, 400, "not a known field"},
		{splitPath, `{"keys":["a"],"keys_base64":["YQ=="]}`, 400, "given twice"},
		{splitPath, `{"keys_base64":["?"]}`, 400, "not valid base64"},
		{splitPath, `{"keys":["\udcff"]}`, 400, "keys_base64"},
		{splitPath, `{"keys":["` + strings.Repeat("k", 1025) + `"]}`, 400, "the limit is 1024"},
		{splitPath, `{"keys":["a","m"]}`, 409, "already a split point"},
		{splitPath, `{"keys":[` + strings.Join(many, ",") + `]}`, 409, "too many shards"},
		{splitPath, "", 405, "POST"},
		{mergePath, `{}`, 400, "either key or key_base64"},
		{mergePath, `{"key":"m","key_base64":"bQ=="}`, 400, "either key or key_base64"},
		{mergePath, `{"key":"a"}`, 404, "not a split point"},
		{shardsPath + "?limit=1", "", 400, "not a known parameter"},
	} {
		a.want(tc.code, tc.text, tc.path, tc.body)
	}
	a.want(403, "--cors", splitPath, `{"keys":["a"]}`, "Origin", "http://other.invalid")
	a.run(1, `^latchkey shard: "m" is already a split point; no shard was changed`, "split", "m")
	a.run(1, "it is empty", "merge", "")
	a.run(2, "wrong number of arguments", "merge", "a", "b")
	a.run(2, "hexadecimal digits", "split", "--hex", "m")
	_, err := a.Maintenance.Alarm(a.Bound(), &pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType_NOSPACE})
	harness.Must(t, 0, err)
	a.run(1, "alarm is raised", "split", "a")
	a.run(0, `^SHARD .*\n2 +- +"m" .*\n3 +"m" +- .*\n$`, "list")
}

func TestShardListAndMetrics(t *testing.T) {
	t.Parallel()
	a := shardAdmin{harness.Serve(t, patient), t}
	a.Put("a", "1")
	a.Put("\xff\x01", "2")
	a.run(0, `\n4 +6d0a1b +ff00 `, "split", "--hex", "ff00", "6d0a1b")
	a.run(0, `\n4 +"m\\n\\x1b" +"\\xff\\x00" +default +default +0 `, "list")
	a.want(200, "true", "/api/v1/locks/acquire", `{"lock_key":"n","lease_time_ms":600000}`)
	for _, line := range []string{
		`latchkey_shard_keys{shard="5"} 1`, `latchkey_shard_writes_total{shard="4"} 1`, `latchkey_shard_writes_total{shard="5"} 0`,
		`latchkey_shard_is_leader{shard="3"} 1`, `latchkey_shard_reshards_total{outcome="committed"} 1`,
	} {
		a.await(line+"\n", "/metrics")
	}
	if _, page := a.call("/metrics", ""); strings.Contains(page, `shard="2"`) {
		t.Error("the retired shard still has metrics")
	}

	type shard struct {
		Start, End  any
		StartBase64 string `json:"start_base64"`
		Keys        int
		Writes      float64 `json:"writes_per_second"`
	}
	want := []shard{{"", "m\n\x1b", "", 1, 0}, {"m\n\x1b", nil, "bQob", 1, 1}, {nil, "", "/wA=", 1, 0}}
	harness.Must(t, 0, harness.UntilDone(a.Bound(), func() error {
		a.Put("o", "")
		a.Delete("o")
		var list struct{ Shards []shard }
		out, err := a.command("list", "--json").Output()
		harness.Must(t, out, errors.Join(err, json.Unmarshal(out, &list)))
		for i := range list.Shards {
			list.Shards[i].Writes = math.Ceil(list.Shards[i].Writes / 1e6) // any load counts as 1
		}
		if diff := cmp.Diff(want, list.Shards); diff != "" {
			return fmt.Errorf("shards (-want +got):\n%s", diff)
		}
		return nil
	}))
}

// A reshard of a new shard waits for ten seconds, which stands in for a long copy.
func TestRunningReshard(t *testing.T) {
	t.Parallel()
	a := shardAdmin{harness.Serve(t, patient), t}
	a.want(200, `"start":"m"`, splitPath, `{"keys":["m"]}`)
	var out strings.Builder
	interrupted := a.command("split", "t")
	interrupted.Stderr = &out
	harness.Must(t, 0, interrupted.Start())
	a.await(`"reshard":{"sources":[4],"targets":[5,6]`, shardsPath)
	a.await("latchkey_shard_reshard_running 1\n", "/metrics")
	a.want(409, "another split or merge is running", mergePath, `{"key":"m"}`)
	harness.Must(t, 0, interrupted.Process.Signal(os.Interrupt))
	if err := interrupted.Wait(); err == nil || !strings.Contains(out.String(), "the outcome is unknown") {
		t.Errorf("the interrupted command: %v: %s", err, &out)
	}
	a.await(`"start":"t"`, shardsPath)
	harness.Must(t, 0, harness.UntilDone(a.Bound(), func() error {
		// It is refused until the worker of the last reshard has finished.
		out, err := a.command("merge", "t", "--command-timeout=3s").CombinedOutput()
		if err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		if !strings.HasPrefix(string(out), "copying shards [5 6] to [7]") || !strings.Contains(string(out), "ten seconds old") {
			t.Errorf("the merge shows no progress: %s", out)
		}
		return nil
	}))
}

func TestShardChangesNeedRoot(t *testing.T) {
	t.Parallel()
	a := shardAdmin{harness.Serve(t, patient, "--log-format=json", "--bcrypt-cost=4"), t}
	must := func(_ any, err error) { t.Helper(); harness.Must(t, 0, err) }
	for _, name := range []string{"root", "app"} {
		must(a.C.RoleAdd(a.Bound(), name))
		must(a.C.UserAdd(a.Bound(), name, "secret"))
		must(a.C.UserGrantRole(a.Bound(), name, name))
	}
	must(a.C.RoleGrantPermission(a.Bound(), "app", "\x00", "\x00", clientv3.PermissionType(clientv3.PermReadWrite)))
	must(a.C.AuthEnable(a.Bound()))
	login, err := a.C.Authenticate(a.Bound(), "app", "secret")
	must(login, err)
	for _, call := range [][2]string{
		{splitPath, `{"keys":["m"]}`},
		{mergePath, `{"key":"m"}`},
		{setPath, `{"paused":true}`},
		{drainPath, `{"node":"n"}`},
		{setQuotaPath, `{"prefix":"a","max_keys":1}`},
		{removeQuotaPath, `{"prefix":"a"}`},
		{movePath, `{"shard":2,"from":"a","to":"b"}`},
	} {
		a.want(401, "user name is empty", call[0], call[1])
		a.want(403, "permission denied", call[0], call[1], "Authorization", login.Token)
	}
	a.run(1, "user name is empty; pass --user", "list")
	a.run(0, "SHARD", "list", "--user", "app:secret")
	a.run(0, `"start":"m"`, "split", "m", "--json", "--user", "root:secret")
	a.run(0, `Placement: +paused`, "placement", "pause", "--user", "root:secret")

	var got []string
	for _, r := range records(t, a.Process, "audit") {
		if slices.Contains([]any{"Split", "Merge", "SetPlacement", "Drain", "SetQuota", "RemoveQuota", "MoveReplica"}, r["action"]) {
			got = append(got, fmt.Sprintf("%v %v@%v %v: %v", r["action"], r["user"], r["remote"], r["target"], r["result"]))
		}
	}
	want := []string{
		`Split @127.0.0.1 ["m"]: etcdserver: user name is empty`, `Split app@127.0.0.1 ["m"]: etcdserver: permission denied`,
		`Merge @127.0.0.1 ["m"]: etcdserver: user name is empty`, `Merge app@127.0.0.1 ["m"]: etcdserver: permission denied`,
		`SetPlacement @127.0.0.1 paused=true: etcdserver: user name is empty`, `SetPlacement app@127.0.0.1 paused=true: etcdserver: permission denied`,
		`Drain @127.0.0.1 n: etcdserver: user name is empty`, `Drain app@127.0.0.1 n: etcdserver: permission denied`,
		`SetQuota @127.0.0.1 "a" max_keys=1: etcdserver: user name is empty`, `SetQuota app@127.0.0.1 "a" max_keys=1: etcdserver: permission denied`,
		`RemoveQuota @127.0.0.1 "a": etcdserver: user name is empty`, `RemoveQuota app@127.0.0.1 "a": etcdserver: permission denied`,
		`MoveReplica @127.0.0.1 shard 2 from "a" to "b": etcdserver: user name is empty`,
		`MoveReplica app@127.0.0.1 shard 2 from "a" to "b": etcdserver: permission denied`,
		`Split root@127.0.0.1 ["m"]: ok`, `SetPlacement root@127.0.0.1 paused=true: ok`,
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("audit records (-want +got):\n%s", diff)
	}
}

// TestShardingGuide runs the commands of docs/operate/sharding.md.
func TestShardingGuide(t *testing.T) {
	t.Parallel()
	s := harness.Serve(t, patient)
	page := harness.OpenPage(t, "operate/sharding.md")
	page.Only(func(block string) bool { return !strings.HasPrefix(block, "scale-") }) // TestScaleOut runs those
	page.Env = append(page.Env, "ETCDCTL_ENDPOINTS="+s.Addr, "ETCDCTL_COMMAND_TIMEOUT=30s")
	for _, step := range []struct{ block, pattern string }{
		{"split", `\n4 +"/jobs/" +"/users/" `},
		{"list", `^SHARD +START +END +LEADER +REPLICAS +KEYS +BYTES +WRITES/S\n3 .*\n4 .*\n5 .*\n$`},
		{"merge", `\n6 +"/jobs/" +- `},
	} {
		if out := page.Run(step.block); !regexp.MustCompile(step.pattern).MatchString(out) {
			t.Errorf("%s printed %s; want %s", step.block, out, step.pattern)
		}
	}
	page.AllRun()
}

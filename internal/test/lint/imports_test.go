package lint

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/latchkey-db/latchkey"

// allowed says for each package of the module which others it may import, tests
// left aside. Imports point down: api, lock -> router -> shard -> {internal/raft,
// mvcc, lease} -> internal/base/keys; internal/raft knows no machine that it drives.
// system, the system shard, stands beside router, which reads the map it keeps but
// never the other way round, and only internal/member, internal/node and the commands wire them;
// placement is what both know of maps, as pure functions. A package without a row
// fails.
var allowed = map[string][]string{
	"cmd/latchkey":     {"internal/command", "internal/node/config", "internal/node/datadir", "internal/node", "internal/base/redact"},
	"bench":            {"bench/internal/rig", "api/latchkey/v1", "client", "internal/base/etcdlog", "internal/base/invariant"},
	"bench/leases":     {"bench/internal/rig", "e2e/faults"},
	"bench/outage":     {"bench/internal/rig", "e2e/faults"},
	"bench/neighbours": {"internal/base/etcdlog", "api/latchkey/v1", "bench/internal/rig", "e2e/faults"},
	"bench/scale":      {"api/latchkey/v1", "bench/internal/rig", "e2e/faults", "internal/node/config", "internal/node", "internal/raft"},
	"bench/split":      {"bench/internal/rig", "api/latchkey/v1", "e2e/faults"},
	"bench/rounds":     {"bench/internal/rig", "e2e/faults", "internal/test/freeport"},
	"e2e/faults":       {"api/latchkey/v1", "e2e/faults/syncfs", "internal/base/etcdlog", "internal/test/freeport"},
	"e2e/soak":         {"e2e/faults"},
	"e2e/harness":      {"api/latchkey/v1", "internal/test/testenv", "internal/base/etcdlog", "internal/test/freeport"},

	"bench/internal/rig": {},
	"e2e/cases":          {},
	"e2e/clients":        {},
	"e2e/cluster":        {},
	"e2e/contract":       {},
	"e2e/deploy":         {},
	"e2e/differential":   {},
	"e2e/fencing":        {},
	"e2e/fencing/writer": {"fence", "fence/fencesql"},
	"e2e/faults/syncfs":  {},
	"e2e/histories":      {},
	"e2e/mixed":          {},
	"e2e/smoke":          {},
	"e2e/server":         {},
	"e2e/upgrade":        {},

	"internal/base/accept": {},
	"internal/member": {
		"internal/base/natural", "internal/health", "internal/backup", "internal/admission/tenant", "internal/admission/delivery", "internal/admission/budget", "auth", "internal/member/bootstrap", "internal/node/config", "internal/node/datadir", "internal/peer", "internal/base/periodic", "internal/placement/driver",
		"internal/placement/leadership", "internal/placement/members", "internal/placement/reports", "internal/placement/reshard", "internal/placement/sample", "internal/raft", "internal/peer/relay",
		"internal/peer/remote", "internal/replicas", "lock", "lock/deadlock", "internal/placement/shardmap", "router", "shard",
		"system",
	},
	"internal/peer/relay": {
		"internal/peer",
	},
	"internal/node": {
		"internal/backup/schedule", "internal/backup/store", "internal/admission/budget", "api", "auth", "internal/base/accept", "internal/api/admin", "internal/member/bootstrap", "internal/node/config", "internal/node/datadir",
		"internal/base/diskspace", "internal/base/etcdlog", "internal/base/keys", "internal/format/lockcmd", "internal/api/lockmetrics", "internal/member", "internal/api/mount",
		"internal/peer", "internal/base/periodic", "internal/placement/reports", "internal/raft", "internal/peer/relay", "internal/peer/remote", "internal/replicas",
		"internal/backup/restore", "internal/base/share", "internal/node/tracing", "mvcc", "internal/placement/shardmap", "router", "shard",
		"system",
	},

	"api":             {"internal/api/callmux", "internal/base/periodic", "internal/admission/tenant", "internal/admission/delivery", "internal/admission/budget", "internal/base/accept", "internal/shardwait", "internal/base/redact", "internal/format/leaderhint", "internal/api/console", "internal/api/mount", "internal/format/lockcmd", "api/latchkey/v1", "auth", "lock", "lock/deadlock", "router", "shard", "mvcc", "lease", "system", "internal/backup", "internal/base/invariant", "internal/base/keys", "internal/raft", "internal/format/lockjson", "internal/api/lockmetrics", "internal/base/diskspace"},
	"api/latchkey/v1": {},
	"lock":            {"internal/scope", "internal/admission/delivery", "internal/admission/budget", "internal/raft", "auth", "internal/format/lockcmd", "lock/deadlock", "lock/queue", "router", "mvcc", "internal/base/invariant", "internal/base/keys"},
	"lock/deadlock":   {},
	"lock/queue":      {},
	"router":          {"internal/scope", "internal/admission/delivery", "internal/admission/budget", "internal/shardwait", "internal/authepoch", "internal/peer/feed", "internal/peer/holder", "internal/placement/reports", "internal/replicas", "internal/format/lockcmd", "auth", "internal/placement/shardmap", "system", "shard", "mvcc", "lease", "internal/backup", "internal/format/commit", "internal/base/invariant", "internal/base/keys", "internal/raft", "internal/base/share"},
	"system":          {"internal/placement/planner", "internal/backup", "internal/format/quota", "internal/base/share", "internal/format/reshardcmd", "auth", "internal/placement/shardmap", "internal/base/invariant", "internal/base/keys", "internal/raft"},
	"placement":       {"system", "internal/placement/shardmap", "internal/base/invariant", "internal/base/keys"},
	"shard":           {"internal/scope", "internal/authepoch", "internal/format/reshardcmd", "internal/format/lockcmd", "mvcc", "lease", "internal/format/commit", "internal/base/invariant", "internal/base/keys", "internal/raft"},
	"auth":            {"internal/base/invariant", "internal/base/keys"},
	"mvcc":            {"internal/admission/budget", "internal/format/reshardcmd", "internal/format/delta", "internal/base/invariant", "internal/base/keys"},
	"lease":           {"internal/format/reshardcmd", "internal/base/invariant", "internal/base/keys"},

	"latchkeytest": {"internal/node/config", "internal/base/etcdlog", "internal/node"},

	// What clients and resources import knows nothing of the server.
	"client":                    {"internal/client/callstream", "api/latchkey/v1", "fence", "lock/queue", "internal/client/hedge", "internal/format/leaderhint"},
	"fence":                     {},
	"fence/fencegrpc":           {"fence"},
	"fence/fencepgx":            {"fence", "fence/internal/statements"},
	"fence/fencesql":            {"fence", "fence/internal/statements"},
	"fence/internal/statements": {"fence"},

	"internal/api/admin":            {"internal/base/natural", "internal/health", "internal/admission/budget", "internal/format/quota", "internal/admission/tenant", "api/latchkey/v1", "internal/api/mount", "internal/placement/driver", "internal/placement/planner", "internal/placement/reports", "internal/placement/reshard", "internal/placement/shardmap", "internal/raft", "internal/replicas", "system"},
	"internal/placement/driver":     {"internal/health", "internal/base/natural", "api/latchkey/v1", "internal/placement/planner", "internal/placement/reports", "internal/placement/reshard", "internal/placement/shardmap", "internal/raft", "system"},
	"internal/placement/sample":     {"internal/base/keys", "internal/format/lockcmd", "internal/placement/reports", "internal/placement/shardmap", "lock/queue", "mvcc", "shard", "system"},
	"internal/placement/planner":    {"internal/base/natural", "internal/placement/shardmap"},
	"internal/placement/reports":    {"internal/raft", "shard", "system"},
	"internal/base/natural":         {},
	"internal/health":               {"api/latchkey/v1", "internal/base/natural", "internal/placement/shardmap", "internal/raft", "system"},
	"internal/command/kube":         {},
	"internal/api/mount":            {},
	"internal/scope":                {"internal/base/keys"},
	"internal/shardwait":            {},
	"internal/authepoch":            {},
	"internal/backup/store":         {"internal/backup", "internal/base/diskspace"},
	"internal/backup/schedule":      {"internal/backup", "internal/backup/store", "internal/base/periodic"},
	"internal/backup":               {"internal/placement/shardmap", "internal/format/quota"},
	"internal/command":              {"internal/base/natural", "internal/backup/store", "internal/format/quota", "system", "internal/api/admin", "api/latchkey/v1", "client", "internal/backup", "internal/node/config", "internal/node/datadir", "internal/base/etcdlog", "internal/backup/etcdsnapshot", "internal/node", "internal/backup/recovery", "internal/backup/restore", "internal/placement/shardmap", "internal/format/lockjson", "internal/client/hedge", "internal/command/job", "internal/command/kube", "internal/base/periodic", "internal/base/redact"},
	"internal/format/commit":        {"internal/format/delta", "internal/base/keys", "internal/raft", "lease", "mvcc"},
	"internal/format/delta":         {"internal/base/keys"},
	"internal/test/commitmodel":     {},
	"internal/member/bootstrap":     {"internal/node/datadir", "internal/peer"},
	"internal/node/config":          {"internal/backup", "internal/admission/budget", "internal/node/datadir", "internal/base/invariant", "internal/base/redact"},
	"internal/admission/budget":     {},
	"internal/api/console":          {},
	"internal/node/datadir":         {"internal/backup", "internal/base/invariant"},
	"internal/base/diskspace":       {},
	"internal/base/etcdlog":         {},
	"internal/backup/etcdsnapshot":  {"internal/backup"},
	"internal/test/freeport":        {},
	"internal/api/callmux":          {"api/latchkey/v1", "internal/admission/budget"},
	"internal/client/callstream":    {"api/latchkey/v1", "internal/client/hedge"},
	"internal/admission/delivery":   {"internal/admission/budget"},
	"internal/peer/feed":            {"internal/admission/delivery", "internal/peer/holder", "mvcc"},
	"internal/peer/holder":          {},
	"internal/client/hedge":         {},
	"internal/test/fuzztest":        {},
	"internal/placement/shardmap":   {"internal/base/keys"},
	"internal/base/invariant":       {},
	"internal/command/job":          {},
	"internal/base/keys":            {"internal/base/invariant"},
	"internal/format/lockcmd":       {"internal/base/keys", "lock/queue"},
	"internal/placement/members":    {"internal/placement/shardmap", "system", "internal/base/periodic", "internal/raft"},
	"internal/placement/leadership": {"placement", "internal/placement/shardmap", "system", "internal/base/invariant", "internal/base/periodic", "internal/raft"},
	"internal/format/leaderhint":    {"api/latchkey/v1"},
	"internal/test/lint":            {},
	"internal/format/lockjson":      {"api/latchkey/v1"},
	"internal/api/lockmetrics":      {},
	"internal/node/tracing":         {},
	"internal/peer":                 {"internal/base/invariant", "internal/base/keys"},
	"internal/raft":                 {"internal/base/invariant", "internal/base/keys", "internal/raft/raftlog", "internal/base/share", "internal/raft/walcheck", "internal/base/diskspace"},
	"internal/raft/walcheck":        {},
	"internal/raft/raftlog":         {"internal/base/invariant"},
	"internal/peer/remote":          {"internal/admission/budget", "internal/authepoch", "internal/peer/holder", "internal/format/lockcmd", "auth", "internal/format/commit", "internal/base/invariant", "internal/base/keys", "internal/peer", "internal/raft", "lease", "lock/deadlock", "mvcc", "internal/placement/shardmap", "router", "shard", "system"},
	"internal/backup/recovery":      {"auth", "internal/backup", "internal/node/datadir", "internal/base/keys", "internal/raft", "internal/raft/raftlog", "internal/backup/restore", "internal/placement/shardmap", "shard", "system"},
	"internal/backup/restore":       {"internal/format/quota", "auth", "internal/backup", "internal/base/keys", "internal/raft", "lease", "mvcc", "internal/placement/shardmap", "system"},
	"internal/replicas":             {"internal/placement/shardmap", "internal/raft", "mvcc", "shard", "system"},
	"internal/base/redact":          {},
	"internal/test/releases":        {},
	"internal/format/reshardcmd":    {},
	"internal/placement/reshard":    {"internal/base/keys", "internal/placement/shardmap", "internal/raft", "internal/replicas", "internal/format/reshardcmd", "lease", "mvcc", "router", "shard", "system"},
	"internal/base/periodic":        {},
	"internal/base/share":           {},
	"internal/test/sim":             {},
	"internal/format/quota":         {},
	"internal/admission/tenant":     {"internal/base/keys", "internal/base/periodic", "internal/placement/shardmap", "internal/format/quota", "internal/raft", "internal/base/share", "mvcc", "system"},
	"internal/test/testenv":         {},
}

// confined says which packages alone may import a foreign one, by the prefix of
// its path.
var confined = map[string]struct {
	packages []string
	tests    bool // whether tests of all packages may, too
	// but are paths below the prefix that any package may import.
	but []string
}{
	"github.com/lni/dragonboat": {packages: []string{"internal/raft", "internal/raft/raftlog", "internal/test/sim"}}, // sim's transport loses and delays messages
	"github.com/lni/vfs":        {packages: []string{"internal/raft", "internal/raft/raftlog", "internal/node", "internal/backup/recovery", "internal/raft/walcheck", "placement"}, tests: true},
	"go.uber.org/zap":           {packages: []string{"internal/base/etcdlog"}, tests: true},
	"go.etcd.io/etcd/server":    {tests: true, but: slices.Collect(maps.Keys(serverParts))},
	"go.etcd.io/bbolt":          {packages: []string{"internal/backup/etcdsnapshot"}},
	"github.com/minio/minio-go": {packages: []string{"internal/backup/store"}, tests: true},
	"go.etcd.io/raft":           {},
	"github.com/hanwen/go-fuse": {packages: []string{"e2e/faults/syncfs"}},
	"github.com/jackc/pgx":      {packages: []string{"fence/fencepgx", "e2e/fencing", "e2e/fencing/writer"}},
	"github.com/stretchr":       {},
}

// serverParts are the packages of etcd's server module that stand on its client or
// its messages alone, and so bring none of the server into the binary.
var serverParts = map[string]bool{
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb":    true,
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb/gw": true,
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb":            true,
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb/gw":         true,
	"go.etcd.io/etcd/server/v3/lease/leasepb":                             true,
}

// listed is what go list tells of a package.
type listed struct {
	ImportPath                         string
	Imports, TestImports, XTestImports []string
}

// name returns the package's path in the module, "." for its root.
func (p *listed) name() string { return inModule(p.ImportPath) }

func inModule(path string) string {
	if path == module {
		return "."
	}
	return strings.TrimPrefix(path, module+"/")
}

func listPackages(t *testing.T) []listed {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "go", "list", "-json=ImportPath,Imports,TestImports,XTestImports", module+"/...")
	out, err := cmd.Output()
	if err != nil {
		var exit *exec.ExitError
		if errors.As(err, &exit) {
			t.Fatalf("go list: %v\n%s", err, exit.Stderr)
		}
		t.Fatal(err)
	}
	var packages []listed
	for d := json.NewDecoder(strings.NewReader(string(out))); ; {
		var p listed
		if err := d.Decode(&p); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		packages = append(packages, p)
	}
	if len(packages) < 2 {
		t.Fatalf("go list found %d packages", len(packages))
	}
	return packages
}

// importFaults returns what the imports of p break.
func importFaults(p *listed) []string {
	var faults []string
	row, ok := allowed[p.name()]
	if !ok {
		faults = append(faults, p.name()+" has no row in the table of allowed imports")
	}
	for _, path := range p.Imports {
		if own := inModule(path); ok && own != path && !slices.Contains(row, own) {
			faults = append(faults, fmt.Sprintf("%s must not import %s", p.name(), own))
		}
	}
	for prefix, rule := range confined {
		if slices.Contains(rule.packages, p.name()) {
			continue
		}
		imports := p.Imports
		if !rule.tests {
			imports = slices.Concat(imports, p.TestImports, p.XTestImports)
		}
		for _, path := range imports {
			if slices.Contains(rule.but, path) {
				continue
			}
			if path == prefix || strings.HasPrefix(path, prefix+"/") || strings.HasPrefix(path, prefix+".") {
				faults = append(faults, fmt.Sprintf("%s must not import %s", p.name(), path))
			}
		}
	}
	slices.Sort(faults)
	return slices.Compact(faults)
}

func TestImports(t *testing.T) {
	for _, p := range listPackages(t) {
		for _, fault := range importFaults(&p) {
			t.Error(fault)
		}
	}
}

// The binary must hold nothing of etcd's server but what serverParts names, and
// nothing of what an etcd server stands on but its database.
func TestBinaryHoldsNoEtcd(t *testing.T) {
	out, err := exec.CommandContext(t.Context(), "go", "list", "-deps", module+"/cmd/latchkey").Output()
	if err != nil {
		t.Fatal(err)
	}
	paths := strings.Fields(string(out))
	if !slices.Contains(paths, module+"/api") {
		t.Fatalf("go list -deps found %d packages without api", len(paths))
	}
	for _, path := range paths {
		for _, prefix := range []string{"go.etcd.io/etcd/server/", "go.etcd.io/raft/"} {
			if strings.HasPrefix(path, prefix) && !serverParts[path] {
				t.Errorf("the binary holds %s", path)
			}
		}
	}
}

// Every row must name packages that have rows, and the rows must have no cycle.
func TestImportTable(t *testing.T) {
	state := map[string]int{} // 1: on the way, 2: done
	var visit func(name string)
	visit = func(name string) {
		if state[name] == 1 {
			t.Errorf("the table lets %s import itself by a circle", name)
		}
		if state[name] != 0 {
			return
		}
		state[name] = 1
		for _, next := range allowed[name] {
			if _, ok := allowed[next]; !ok {
				t.Errorf("%s may import %s, which has no row", name, next)
			}
			visit(next)
		}
		state[name] = 2
	}
	for name := range allowed {
		visit(name)
	}
	for _, name := range []string{"mvcc", "lease", "internal/raft"} {
		for _, other := range []string{"mvcc", "lease", "internal/raft"} {
			if slices.Contains(allowed[name], other) {
				t.Errorf("the table lets %s import %s", name, other)
			}
		}
	}
}

func TestImportFaults(t *testing.T) {
	for _, tc := range []struct {
		p    listed
		want string
	}{
		{listed{ImportPath: module + "/internal/raft", Imports: []string{module + "/internal/base/keys", "github.com/lni/dragonboat/v4"}}, ""},
		{listed{ImportPath: module + "/shard", Imports: []string{module + "/mvcc", module + "/internal/raft"}}, ""},
		{
			listed{ImportPath: module + "/shard", Imports: []string{"github.com/lni/dragonboat/v4"}},
			"shard must not import github.com/lni/dragonboat/v4",
		},
		{listed{ImportPath: module + "/internal/raft", Imports: []string{module + "/mvcc"}}, "internal/raft must not import mvcc"},
		{listed{ImportPath: module + "/mvcc", Imports: []string{module + "/lease"}}, "mvcc must not import lease"},
		{listed{ImportPath: module + "/shard", Imports: []string{module + "/router"}}, "shard must not import router"},
		{listed{ImportPath: module + "/elsewhere"}, "elsewhere has no row in the table of allowed imports"},
		{
			listed{ImportPath: module + "/router", XTestImports: []string{"github.com/lni/dragonboat/v4/config"}},
			"router must not import github.com/lni/dragonboat/v4/config",
		},
		{listed{ImportPath: module + "/api", TestImports: []string{"go.uber.org/zap"}}, ""},
		{listed{ImportPath: module + "/api", Imports: []string{"go.uber.org/zap/zapcore"}}, "api must not import go.uber.org/zap/zapcore"},
		{listed{ImportPath: module + "/api", Imports: []string{"go.uber.org/zapper"}}, ""},
		{listed{ImportPath: module + "/api", Imports: []string{"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"}}, ""},
		{
			listed{ImportPath: module + "/api", Imports: []string{"go.etcd.io/etcd/server/v3/etcdserver"}},
			"api must not import go.etcd.io/etcd/server/v3/etcdserver",
		},
	} {
		if got := strings.Join(importFaults(&tc.p), "; "); got != tc.want {
			t.Errorf("%+v: %q, want %q", tc.p, got, tc.want)
		}
	}
}

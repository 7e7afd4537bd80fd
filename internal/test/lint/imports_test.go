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

// group is a set of packages that may import each other and all lower layers.
type group struct {
	name string
	// folders lists the group's folders. A package belongs to the longest one that contains it.
	folders string
}

// layers orders the module's packages from top to bottom. Groups of one layer must not import each other, and
// nothing may import a higher layer. Test files are exempt.
var layers = [][]group{
	{{"tests", "bench e2e internal/test latchkeytest"}},
	{{"command", "cmd"}, {"examples", "examples"}},
	{{"node", "node"}},
	{{"api", "api"}},
	{{"lock", "lock"}, {"placement", "placement"}, {"backup", "backup"}},
	{{"keyspace", "keyspace"}},
	{{"router", "router"}},
	{{"shard", "shard"}, {"system", "system"}},
	{{"mvcc", "mvcc"}, {"lease", "lease"}, {"auth", "auth"}, {"raft", "internal/raft"}},
	{{"peer", "internal/peer"}, {"directory", "internal/datadir"}},
	{{"format", "internal/format internal/deadlock"}, {"admission", "internal/admission"}, {"client", "client internal/client"}},
	{{"protocol", "api/latchkey internal/format/queue internal/format/leaderhint internal/format/clusterid"}, {"fence", "fence"}},
	{{"base", "internal/base"}},
}

// usedOnlyBy restricts some groups to fewer importers than their layer allows. The libraries for applications are
// in the lowest layers so that they cannot reach the server, but the server must not use them either.
var usedOnlyBy = map[string][]string{
	"client": {"command", "examples", "tests"},
	"fence":  {"client", "examples", "tests"},
}

// usesOnly restricts some groups to fewer imports than their layer allows. Users copy the examples into their own modules.
var usesOnly = map[string][]string{"examples": {"client", "fence"}}

// groupOf returns the group of a package, or "" if it has none, and that group's index in layers.
func groupOf(pkg string) (name string, layer int) {
	longest := 0
	for i, groups := range layers {
		for _, g := range groups {
			for folder := range strings.FieldsSeq(g.folders) {
				if len(folder) > longest && strings.HasPrefix(pkg+"/", folder+"/") {
					name, layer, longest = g.name, i, len(folder)
				}
			}
		}
	}
	return name, layer
}

// mayImport reports whether one package of the module may import another.
func mayImport(pkg, imported string) bool {
	from, fromLayer := groupOf(pkg)
	to, toLayer := groupOf(imported)
	if allowed, ok := usesOnly[from]; ok {
		return slices.Contains(allowed, to) && !strings.Contains("/"+imported, "/internal/")
	}
	users, restricted := usedOnlyBy[to]
	return from == to || fromLayer < toLayer && (!restricted || slices.Contains(users, from))
}

// confined says which packages alone may import a foreign one, by the prefix of
// its path.
var confined = map[string]struct {
	packages []string
	tests    bool // whether tests of all packages may, too
	// but are paths below the prefix that any package may import.
	but []string
}{
	"github.com/lni/dragonboat": {packages: []string{"internal/raft", "internal/raft/raftlog", "internal/raft/transport", "internal/test/sim"}}, // sim's transport loses and delays messages
	"github.com/lni/vfs":        {packages: []string{"internal/raft", "internal/raft/raftlog", "node", "backup/recovery", "internal/raft/walcheck"}, tests: true},
	"go.uber.org/zap":           {packages: []string{"internal/base/etcdlog"}, tests: true},
	"go.etcd.io/etcd/server":    {tests: true, but: slices.Collect(maps.Keys(serverParts))},
	"go.etcd.io/bbolt":          {packages: []string{"backup/etcdsnapshot"}},
	"github.com/minio/minio-go": {packages: []string{"backup/store", "e2e/harness/seaweedfs"}, tests: true},
	"go.etcd.io/raft":           {},
	"github.com/hanwen/go-fuse": {packages: []string{"e2e/faults/syncfs"}},
	"github.com/jackc/pgx":      {packages: []string{"fence/fencepgx", "e2e/fencing", "e2e/fencing/writer", "examples/fencing"}},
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
		if exit, ok := errors.AsType[*exec.ExitError](err); ok {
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
	name, _ := groupOf(p.name())
	if name == "" {
		faults = append(faults, p.name()+" is in no group; add it to layers")
	}
	for _, path := range p.Imports {
		if own := inModule(path); name != "" && own != path && !mayImport(p.name(), own) {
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

// Go lets other modules import the server's packages, so their documentation must warn of that.
func TestServerPackagesSayThatTheyArePrivate(t *testing.T) {
	public := []string{"tests", "examples", "client", "fence", "protocol"}
	for _, s := range sources(t) {
		group, _ := groupOf(s.folder())
		importable := s.file.Name.Name != "main" && !strings.Contains("/"+s.name, "/internal/")
		doc := strings.Join(strings.Fields(s.file.Doc.Text()), " ")
		if importable && group != "" && !slices.Contains(public, group) && strings.HasPrefix(doc, "Package ") && !strings.Contains(doc, "not a public API") {
			t.Errorf("the package comment in %s must say that the package is not a public API", s.name)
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

// Each group and each folder appears once, and no edit of the table may permit these imports.
func TestImportTable(t *testing.T) {
	var names, folders []string
	for _, g := range slices.Concat(layers...) {
		names, folders = append(names, g.name), append(folders, strings.Fields(g.folders)...)
	}
	for _, list := range [][]string{names, folders} {
		for i, entry := range list {
			if slices.Contains(list[:i], entry) {
				t.Errorf("the table lists %s twice", entry)
			}
		}
	}
	forbid := func(importers, imported []string) {
		for _, from := range importers {
			for _, to := range imported {
				if from != to && mayImport(from, to) {
					t.Errorf("the table lets %s import %s", from, to)
				}
			}
		}
	}
	except := func(some ...string) []string {
		return slices.DeleteFunc(slices.Clone(folders), func(folder string) bool { return slices.Contains(some, folder) })
	}
	independent := []string{"mvcc", "lease", "internal/raft"}
	forbid(independent, independent)
	// The set is closed under imports, so client and fence cannot reach the server indirectly either.
	libraries := []string{"client", "fence", "internal/client", "api/latchkey", "internal/format/queue", "internal/format/leaderhint", "internal/format/clusterid", "internal/base"}
	forbid(libraries, except(libraries...))
	// Apart from test support, internal holds only what lies below the server's packages.
	server := strings.Fields("cmd node api lock placement backup keyspace router shard system mvcc lease auth")
	forbid(slices.DeleteFunc(except("internal/test"), func(folder string) bool { return !strings.HasPrefix(folder, "internal/") }), server)
	helpers := []string{"bench", "e2e", "internal/test", "latchkeytest"}
	forbid(except(helpers...), helpers)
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
		{listed{ImportPath: module + "/router", Imports: []string{module + "/client"}}, "router must not import client"},
		{listed{ImportPath: module + "/internal/format/queue", Imports: []string{module + "/mvcc"}}, "internal/format/queue must not import mvcc"},
		{listed{ImportPath: module + "/internal/base/added", TestImports: []string{module + "/internal/test/testenv"}}, ""},
		{listed{ImportPath: module + "/examples/job", Imports: []string{module + "/client", module + "/fence"}}, ""},
		{listed{ImportPath: module + "/examples/job", Imports: []string{module + "/internal/client/hedge"}}, "examples/job must not import internal/client/hedge"},
		{listed{ImportPath: module + "/examples/job", Imports: []string{module + "/lock"}}, "examples/job must not import lock"},
		{listed{ImportPath: module + "/internal/basement"}, "internal/basement is in no group; add it to layers"},
		{listed{ImportPath: module + "/elsewhere"}, "elsewhere is in no group; add it to layers"},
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

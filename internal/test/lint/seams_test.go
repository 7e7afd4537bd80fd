package lint

import (
	"fmt"
	"go/ast"
	"slices"
	"strings"
	"testing"
)

// foreignMethods lists the files that look for methods of a library's concrete type, which they cannot name or
// receive only behind the library's interface.
var foreignMethods = []string{
	"internal/datadir/mode.go", "internal/raft/raftlog/sync_linux.go", // os.File
	"internal/peer/limit.go", // tls.Conn
	"api/call_request.go",    // gRPC's transport stream
}

// contextReaders lists the files that read context values. See package keyspace for what a context may carry.
var contextReaders = []string{
	// The caller's identity.
	"auth/identity.go", "keyspace/login.go",
	// The accounts that pay for the call.
	"api/call.go", "internal/admission/budget/client.go", "internal/admission/budget/meter.go",
	"internal/admission/delivery/stream.go", "keyspace/metered.go", "keyspace/tenant/batch.go",
	// The connection, which gRPC, net/http and cobra pass to a handler only in its context.
	"api/exchange.go", "api/watch_relay.go", "api/clientconn/conn.go", "api/clientconn/sniff.go",
	"api/callmux/call.go", "cmd/command/diagnose.go",
	// The application's own values.
	"client/block.go",
}

// declaredInterfaces returns the interfaces that files declare, as package.Name.
func declaredInterfaces(files []*source) map[string]bool {
	declared := make(map[string]bool)
	for _, s := range files {
		for n := range ast.Preorder(s.file) {
			if spec, ok := n.(*ast.TypeSpec); ok && !s.test() {
				if _, ok := spec.Type.(*ast.InterfaceType); ok {
					declared[s.file.Name.Name+"."+spec.Name.Name] = true
				}
			}
		}
	}
	return declared
}

// ownInterface reports whether an expression is an interface of this module. Literals that have only getters do not
// count: they select protobuf messages by their fields.
func (s *source) ownInterface(e ast.Expr, declared map[string]bool) bool {
	switch e := e.(type) {
	case *ast.InterfaceType:
		return slices.ContainsFunc(e.Methods.List, func(m *ast.Field) bool {
			return len(m.Names) == 0 || !strings.HasPrefix(m.Names[0].Name, "Get")
		})
	case *ast.Ident:
		return declared[s.file.Name.Name+"."+e.Name]
	case *ast.SelectorExpr:
		return declared[fmt.Sprintf("%s.%s", e.X, e.Sel)]
	}
	return false
}

// sideChannels finds optional interfaces and context values outside the files that may have them.
func sideChannels(s *source, declared map[string]bool) []string {
	if s.test() || strings.HasPrefix(s.name, "e2e/") {
		return nil
	}
	var faults []string
	for n := range ast.Preorder(s.file) {
		var asserted []ast.Expr
		switch n := n.(type) {
		case *ast.TypeAssertExpr:
			asserted = []ast.Expr{n.Type}
		case *ast.CaseClause:
			asserted = n.List
		case *ast.CallExpr:
			if sel, ok := n.Fun.(*ast.SelectorExpr); ok && sel.Sel.Name == "Value" && len(n.Args) == 1 && !slices.Contains(contextReaders, s.name) {
				faults = append(faults, s.at(n)+" reads a context value")
			}
		}
		for _, e := range asserted {
			if s.ownInterface(e, declared) && !slices.Contains(foreignMethods, s.name) {
				faults = append(faults, s.at(e)+" asserts an optional interface")
			}
		}
	}
	return faults
}

func TestNoSideChannels(t *testing.T) {
	all := sources(t)
	declared := declaredInterfaces(all)
	for _, s := range all {
		for _, fault := range sideChannels(s, declared) {
			t.Error(fault)
		}
	}
}

func TestSideChannelsAreFound(t *testing.T) {
	const optional = "lock/a.go:1 asserts an optional interface"
	declared := declaredInterfaces(sources(t))
	for _, tc := range []struct{ name, code, want string }{
		{"lock/a.go", "_ = v.(Keyspace)", optional},
		{"lock/a.go", "_ = v.(router.Writer)", optional},
		{"lock/a.go", "_ = v.(interface{ Pace() })", optional},
		{"lock/a.go", "switch v.(type) { case Leases: }", optional},
		{"lock/a.go", "_ = ctx.Value(key{})", "lock/a.go:1 reads a context value"},
		{"lock/a.go", "_, _, _ = v.(io.Closer), v.(Grant), v.(interface{ GetKey() []byte })", ""},
	} {
		s, err := parseSource(tc.name, []byte("package lock; func f() { "+tc.code+" }"))
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(sideChannels(s, declared), "; "); got != tc.want {
			t.Errorf("%s in %s: %q, want %q", tc.code, tc.name, got, tc.want)
		}
	}
}

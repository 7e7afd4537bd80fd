package remote

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// pinnedNumbers has the number that each method has on the wire. Add a row for a new method, and never change one.
var pinnedNumbers = map[string]int{
	"methodSystemPropose":      1,
	"methodSystemConfirm":      2,
	"methodAsk":                3,
	"methodCheckClaims":        4,
	"methodAskConfined":        6,
	"methodAskShared":          7,
	"methodForward":            16,
	"methodConfirm":            17,
	"methodCloseRevision":      18,
	"methodRaise":              19,
	"methodCompactTo":          20,
	"methodRenew":              21,
	"methodTimeToLive":         22,
	"methodAwaitEnded":         23,
	"methodRegister":           24,
	"methodDrop":               25,
	"methodApplied":            26,
	"methodMissed":             28,
	"methodFinish":             29,
	"methodAbort":              30,
	"methodResolveTransaction": 31,
	"methodRenewAhead":         32,
	"methodReleaseLeases":      33,
	"methodCloseRevisions":     40,
	"methodWaits":              41,
	"methodOpen":               42,
	"methodReport":             43,
	"methodPlacement":          46,
	"methodLockMetrics":        47,
	"methodProvider":           48,
	"methodWrite":              49,
	"methodQuery":              50,
	"methodPiece":              51,
	"methodWriteMany":          52,
	"methodTakeOver":           61,
	"methodCommitBound":        70,
	"methodForwardMany":        71,
	"methodFingerprint":        72,
	"methodRenewBatch":         73,
	"methodQuotas":             80,
	"methodMetered":            90,
	"methodVersion":            107,
	"methodProbe":              108,
	"methodChecked":            115,
	"methodProposeKey":         123,
	"methodAttest":             120,
	"methodExpiries":           122,
	"methodUsage":              121,
	"methodPoll":               130,
}

// retiredNumbers belonged to methods of earlier releases, and must not be used again.
var retiredNumbers = []int{5, 27, 60, 79}

// declaredNumbers returns the package's constants whose names start with "method". They must all be in methods.go.
func declaredNumbers(t *testing.T) map[string]int {
	t.Helper()
	paths, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}
	numbers := make(map[string]int)
	for _, path := range paths {
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for node := range ast.Preorder(file) {
			decl, ok := node.(*ast.GenDecl)
			if !ok || decl.Tok != token.CONST {
				continue
			}
			for _, spec := range decl.Specs {
				c, ok := spec.(*ast.ValueSpec)
				if !ok || !strings.HasPrefix(c.Names[0].Name, "method") {
					continue
				}
				name := c.Names[0].Name
				if path != "methods.go" || len(c.Values) != 1 {
					t.Fatalf("%s: declare %s in methods.go, with a number of its own", path, name)
				}
				numbers[name], err = strconv.Atoi(types.ExprString(c.Values[0]))
				if err != nil {
					t.Fatalf("%s: %v", name, err)
				}
			}
		}
	}
	return numbers
}

func TestMethodNumbersArePinned(t *testing.T) {
	if d := cmp.Diff(pinnedNumbers, declaredNumbers(t)); d != "" {
		t.Errorf("the method numbers differ (-pinned +declared):\n%s", d)
	}
}

// The compiler rejects two rows with one number. This test also finds a method that has no row.
func TestEachMethodHasItsOwnRow(t *testing.T) {
	names := make(map[int]string)
	for name, number := range declaredNumbers(t) {
		if other, taken := names[number]; taken {
			t.Errorf("%s and %s have the same number, %d", name, other, number)
		}
		if slices.Contains(retiredNumbers, number) {
			t.Errorf("%s has the retired number %d", name, number)
		}
		names[number] = name
	}
	for number, m := range &methods {
		served := m.node != nil || m.data != nil || m.wrapped != nil || number == int(methodQuery)
		if name, declared := names[number]; served != declared {
			t.Errorf("method %d %s: served %t, declared %t", number, name, served, declared)
		}
	}
}

// A gateway without a replica reaches a leader only through these methods.
func TestMethodsThatAProviderPassesOn(t *testing.T) {
	want := []byte{
		methodConfirm, methodCloseRevision, methodRaise, methodCompactTo, methodRenew, methodTimeToLive, methodAwaitEnded, methodRegister,
		methodDrop, methodFinish, methodAbort, methodResolveTransaction, methodRenewAhead, methodReleaseLeases, methodWrite, methodWriteMany,
	}
	for number, m := range &methods {
		if wrapped := m.wrapped != nil; wrapped != slices.Contains(want, byte(number)) {
			t.Errorf("method %d: passed on %t", number, wrapped)
		}
	}
}

package controller

import (
	"os"
	"strings"
	"testing"

	"github.com/latchkey-db/latchkey/internal/test/testbed"
)

func TestRecipeIsTested(t *testing.T) {
	read := func(path string) string {
		text, err := os.ReadFile(path)
		testbed.Check(t, err)
		return strings.ReplaceAll(string(text), "\t", "")
	}
	_, rest, found := strings.Cut(read("docs/develop/elections.md"), "```go controller-runtime\n")
	recipe, _, _ := strings.Cut(rest, "```")
	if !found || !strings.Contains(read("e2e/clients/clientgo/controller/controller_test.go"), recipe) {
		t.Errorf("newManager differs from the recipe:\n%s", recipe)
	}
}

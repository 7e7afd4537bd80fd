//go:build integration

package examples

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// Each Go block of these pages is a part of an example's function.
func TestPagesShowTheExamples(t *testing.T) {
	read := func(name string) string {
		text, err := os.ReadFile("../../" + name)
		return string(harness.Must(t, text, err))
	}
	for page, examples := range map[string][]string{"README.md": {"do", "mutex"}, "docs/develop/discovery.md": {"config", "discovery"}} {
		snippets := regexp.MustCompile("(?ms)^```go\n(.*?)^```").FindAllStringSubmatch(read(page), -1)
		if len(snippets) != len(examples) {
			t.Fatalf("%s has %d Go blocks, want %d", page, len(snippets), len(examples))
		}
		for i, example := range examples {
			program := strings.ReplaceAll(read("examples/"+example+"/main.go"), "\n\t", "\n")
			if !strings.Contains(program, "\n"+snippets[i][1]) {
				t.Errorf("examples/%s does not contain this code of %s:\n%s", example, page, snippets[i][1])
			}
		}
	}
}

//go:build integration

package examples

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// The README's Go code is a part of examples/mutex, without the comments.
func TestReadmeShowsTheMutexExample(t *testing.T) {
	read := func(name string) string {
		text, err := os.ReadFile("../../" + name)
		return string(harness.Must(t, text, err))
	}
	program := regexp.MustCompile(`(?m)^\t(//.*\n)?`).ReplaceAllString(read("examples/mutex/main.go"), "")
	snippets := regexp.MustCompile("(?ms)^```go\n(.*?)^```").FindAllStringSubmatch(read("README.md"), -1)
	if len(snippets) != 1 || !strings.Contains(snippets[0][1], "NewMutex") || !strings.Contains(program, "\n"+snippets[0][1]) {
		t.Errorf("examples/mutex does not contain the README's Go code: %q", snippets)
	}
}

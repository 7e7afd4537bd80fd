package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"
)

// generate returns the notices of a program that links one module everywhere and another only on Windows.
func generate(t *testing.T, omittedFile string, targets ...string) (string, error) {
	t.Helper()
	files := fstest.MapFS{}
	for name, text := range map[string]string{
		"go.mod": "module program\ngo 1.26\nrequire (\nexample.com/a v1.0.0\nexample.com/w v1.2.0\n)\n" +
			"replace example.com/a => ./a\nreplace example.com/w => ./w\n",
		"main.go":              "package main\nimport (\n\"embed\"\n_ \"example.com/a\"\n)\n//go:embed static\nvar static embed.FS\n",
		"main_windows.go":      "package main\nimport _ \"example.com/w\"\n",
		"LICENSE":              "unwanted",
		"static/font/LICENSE":  "embedded terms",
		"a/go.mod":             "module example.com/a",
		"a/license.go":         "package a // unwanted",
		"a/License.md":         "root terms",
		"a/NOTICE":             "root notice",
		"a/inner/LICENSE.fork": "nested terms",
		"a/licenses/BSD.txt":   "collected terms",
		"a/testdata/LICENSE":   "unwanted",
		"w/go.mod":             "module example.com/w",
		"w/w.go":               "package w",
		"w/COPYING":            "Mozilla Public License, version 2.0",
	} {
		files[name] = &fstest.MapFile{Data: []byte(text)}
	}
	delete(files, omittedFile)
	dir := t.TempDir()
	if err := os.CopyFS(dir, files); err != nil {
		t.Fatal(err)
	}
	output := filepath.Join(dir, "output")
	if err := run(append([]string{dir, output}, targets...)); err != nil {
		return "", err
	}
	text, err := os.ReadFile(output)
	return string(text), err
}

func TestNoticesCoverAllTargets(t *testing.T) {
	text, err := generate(t, "", "linux_amd64", "windows_amd64")
	if err != nil {
		t.Fatal(err)
	}
	for part, want := range map[string]int{
		"==== Go standard library": 1,
		"root terms":               1,
		"root notice":              1,
		"nested terms":             1,
		"collected terms":          1,
		"embedded terms":           1,
		"unwanted":                 0,

		"go mod download -json example.com/a@v1.0.0": 0,
		"go mod download -json example.com/w@v1.2.0": 1,
	} {
		if got := strings.Count(text, part); got != want {
			t.Errorf("%q occurs %d times, want %d", part, got, want)
		}
	}
	if again, err := generate(t, "", "linux_amd64", "windows_amd64"); again != text {
		t.Errorf("the output differs in another directory (error: %v)", err)
	}
}

func TestLinkedModuleNeedsALicense(t *testing.T) {
	if _, err := generate(t, "a/License.md", "linux_amd64"); err == nil || !strings.Contains(err.Error(), "example.com/a@v1.0.0 has no license") {
		t.Errorf("a module with only nested licenses: %v", err)
	}
	if _, err := generate(t, "w/COPYING", "linux_amd64"); err != nil {
		t.Errorf("a module that is not linked: %v", err)
	}
}

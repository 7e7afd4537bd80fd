package lint

import (
	"fmt"
	"go/ast"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

var (
	markdownLink = regexp.MustCompile(`\]\(([^)\s]+)\)`)
	heading      = regexp.MustCompile(`(?m)^#+ (.*)$`)
	notInAnchor  = regexp.MustCompile(`[^\pL\pN _-]`)
	testName     = regexp.MustCompile("`(Test\\w+)`")
	pageName     = regexp.MustCompile(`\bdocs/[\w/-]+\.md`)
)

// pages returns the Markdown files of a tree by path, without their code blocks.
func pages(t *testing.T, tree fs.FS) map[string]string {
	t.Helper()
	all := make(map[string]string)
	err := fs.WalkDir(tree, ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && name != "." && (d.Name() == "testdata" || strings.HasPrefix(d.Name(), ".")):
			return fs.SkipDir
		case path.Ext(name) != ".md":
			return nil
		}
		text, err := fs.ReadFile(tree, name)
		all[name] = fenced.ReplaceAllString(string(text), "")
		return err
	})
	if err != nil || len(all) == 0 {
		t.Fatalf("found %d pages: %v", len(all), err)
	}
	return all
}

// brokenLinks returns the relative links whose file or heading does not exist.
func brokenLinks(t *testing.T, tree fs.FS) (broken []string) {
	t.Helper()
	all := pages(t, tree)
	for name, text := range all {
		for _, link := range markdownLink.FindAllStringSubmatch(text, -1) {
			if strings.Contains(link[1], "://") {
				continue
			}
			file, anchor, _ := strings.Cut(link[1], "#")
			target := name
			if file != "" {
				target = path.Join(path.Dir(name), file)
			}
			if _, err := fs.Stat(tree, target); err != nil || anchor != "" && !hasAnchor(all[target], anchor) {
				broken = append(broken, fmt.Sprintf("%s: %s", name, link[1]))
			}
		}
	}
	slices.Sort(broken)
	return broken
}

func hasAnchor(page, anchor string) bool {
	return slices.ContainsFunc(heading.FindAllStringSubmatch(page, -1), func(h []string) bool {
		return strings.ReplaceAll(notInAnchor.ReplaceAllString(strings.ToLower(h[1]), ""), " ", "-") == anchor
	})
}

func TestLinks(t *testing.T) {
	for _, link := range brokenLinks(t, os.DirFS(root(t))) {
		t.Errorf("broken link in %s", link)
	}
}

func TestBrokenLinksAreFound(t *testing.T) {
	got := brokenLinks(t, fstest.MapFS{
		"a.md":   {Data: []byte("# Top\n[1](d/b.md#the-lock-command) [2](#top) [3](d) [4](gone.md) [5](https://example.com)")},
		"d/b.md": {Data: []byte("## The `lock` command\n[1](../a.md) [2](#comment)\n```\n# comment\n[3](code.md)\n```")},
	})
	if want := []string{"a.md: gone.md", "d/b.md: #comment"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// Pages name only tests that exist, and code names only pages that exist.
func TestCrossReferences(t *testing.T) {
	all := pages(t, os.DirFS(root(t)))
	declared := make(map[string]bool)
	for _, s := range sources(t) {
		for _, d := range s.file.Decls {
			if f, ok := d.(*ast.FuncDecl); ok {
				declared[f.Name.Name] = true
			}
		}
		for _, name := range pageName.FindAllString(s.text, -1) {
			if all[name] == "" {
				t.Errorf("%s refers to %s, which does not exist", s.name, name)
			}
		}
	}
	for name, text := range all {
		for _, m := range testName.FindAllStringSubmatch(text, -1) {
			if !declared[m[1]] {
				t.Errorf("%s refers to %s, which does not exist", name, m[1])
			}
		}
	}
}

package lint

import (
	"os"
	"path"
	"slices"
	"strings"
	"testing"
)

// linkedFiles returns the files that a page links to, relative to the repository.
func linkedFiles(name, text string) (files []string) {
	for _, link := range markdownLink.FindAllStringSubmatch(text, -1) {
		if file, _, _ := strings.Cut(link[1], "#"); file != "" {
			files = append(files, path.Join(path.Dir(name), file))
		}
	}
	return files
}

// The index lists every page, except the protocols' pages, which the architecture page lists.
func TestEveryPageIsListed(t *testing.T) {
	const index, architecture = "docs/README.md", "docs/design/architecture.md"
	all := pages(t, os.DirFS(root(t)))
	inIndex, inArchitecture := linkedFiles(index, all[index]), linkedFiles(architecture, all[architecture])
	for name := range all {
		if !strings.HasPrefix(name, "docs/") || name == index {
			continue
		}
		isListedDesign := strings.HasPrefix(name, "docs/design/") && slices.Contains(inArchitecture, name)
		if !isListedDesign && !slices.Contains(inIndex, name) {
			t.Errorf("%s is not listed in %s", name, index)
		}
	}
}

package lint

import (
	"os"
	"path"
	"slices"
	"strings"
	"testing"
)

// forwarded are the addresses that messages, chart files and the OpenAPI document of released versions
// name. Each is now a page that only links to its successors.
var forwarded = []string{
	"docs/backup.md", "docs/disasters.md", "docs/install.md", "docs/lock-api.md", "docs/membership.md",
	"docs/migration.md", "docs/operations.md", "docs/overload.md", "docs/security.md", "docs/sharding.md",
	"docs/troubleshooting.md", "docs/upgrading-before-1.md", "docs/upgrading.md",
}

// linkedFiles returns the files that a page links to, relative to the repository.
func linkedFiles(name, text string) (files []string) {
	for _, link := range markdownLink.FindAllStringSubmatch(text, -1) {
		if file, _, _ := strings.Cut(link[1], "#"); file != "" {
			files = append(files, path.Join(path.Dir(name), file))
		}
	}
	return files
}

func TestReleasedAddressesAreForwarded(t *testing.T) {
	all := pages(t, os.DirFS(root(t)))
	for _, name := range forwarded {
		if len(linkedFiles(name, all[name])) == 0 {
			t.Errorf("released versions print %s, so it must link to the current page", name)
		}
	}
}

func TestNothingRefersToAForwardedAddress(t *testing.T) {
	refers := make(map[string][]string)
	for name, text := range pages(t, os.DirFS(root(t))) {
		refers[name] = linkedFiles(name, text)
	}
	for _, s := range sources(t) {
		if !s.test() {
			refers[s.name] = pageName.FindAllString(s.text, -1)
		}
	}
	for name, targets := range refers {
		for _, target := range targets {
			if slices.Contains(forwarded, target) {
				t.Errorf("%s refers to %s, which has moved", name, target)
			}
		}
	}
}

// The index lists every page, except the protocols' pages, which the architecture page lists.
func TestEveryPageIsListed(t *testing.T) {
	const index, architecture = "docs/README.md", "docs/design/architecture.md"
	all := pages(t, os.DirFS(root(t)))
	inIndex, inArchitecture := linkedFiles(index, all[index]), linkedFiles(architecture, all[architecture])
	for name := range all {
		if !strings.HasPrefix(name, "docs/") || name == index || slices.Contains(forwarded, name) {
			continue
		}
		isListedDesign := strings.HasPrefix(name, "docs/design/") && slices.Contains(inArchitecture, name)
		if !isListedDesign && !slices.Contains(inIndex, name) {
			t.Errorf("%s is not listed in %s", name, index)
		}
	}
}

package config

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"
)

func TestVersionsAgree(t *testing.T) {
	const artifact = `(?:latchkey[-_:]|latchkey[-_]client-|<version>)(\d+\.\d+\.\d+)`
	for file, pattern := range map[string]string{
		".goreleaser.yaml":                     `version_template: (.+)`,
		"CHANGELOG.md":                         `(?m)^## (.+)`,
		"clients/java/pom.xml":                 `(?m)^  <version>(.+)</version>`,
		"clients/python/pyproject.toml":        `(?m)^version = "(.+)"`,
		"clients/typescript/package.json":      `(?m)^  "version": "(.+)"`,
		"clients/typescript/package-lock.json": `"name": "latchkey-client",\s+"version": "(.+)"`,
		"docs/develop/typescript.md":           artifact,
		"deploy/helm/latchkey/Chart.yaml":      `(?m)^(?:version|appVersion): "?([^"\n]+)`,
		"docs/operate/install.md":              artifact,
		"docs/operate/kubernetes.md":           artifact,
		"docs/develop/python.md":               artifact,
		"docs/develop/java.md":                 artifact,
	} {
		text, err := os.ReadFile(filepath.Join("..", "..", file))
		found := regexp.MustCompile(pattern).FindAllSubmatch(text, -1)
		if len(found) == 0 {
			t.Errorf("%s has no version: %v", file, err)
		}
		for _, match := range found {
			if string(match[1]) != Version && string(match[1]) != "Unreleased" {
				t.Errorf("%s has the version %s, want %s", file, match[1], Version)
			}
		}
	}
}

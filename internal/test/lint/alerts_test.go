package lint

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var (
	updateAlerts = flag.Bool("update-alerts", false, "regenerate the table of alerts in docs/operate/monitoring.md")

	alertRule     = regexp.MustCompile(`(?s)- alert: (\w+)\n.*?summary: "(.*?)"\n`)
	alertTemplate = regexp.MustCompile(`\{\{.*?\$(?:labels\.)?(\w+).*?\}\}B?`)
	// alertOptional matches a text that appears only with a label.
	alertOptional = regexp.MustCompile(`\{\{ with (\S+) \}\}(.*?)\{\{ \. \}\}\{\{ end \}\}`)
	alertCode     = regexp.MustCompile(`latchkey (check|placement status|locks expired)|etcdctl alarm disarm|--[a-z-]+`)
	alertPage     = regexp.MustCompile(`docs/operate/([\w-]+\.md)`)
)

// alertTable renders the rules' summaries as Markdown, with a placeholder for each template.
func alertTable(rules string) string {
	placeholders := map[string]string{"instance": "NODE", "job": "CLUSTER", "To": "ID", "value": "N bytes", "certificate": "KIND", "budget": "NAME", "precondition": "NAME", "setting": "NAME", "shard": "N"}
	var b strings.Builder
	b.WriteString("| Alert | Meaning and remedy |\n|---|---|\n")
	for _, rule := range alertRule.FindAllStringSubmatch(rules, -1) {
		summary := alertTemplate.ReplaceAllStringFunc(alertOptional.ReplaceAllString(rule[2], "$2{{ $1 }}"), func(template string) string {
			label := alertTemplate.FindStringSubmatch(template)[1]
			return cmp.Or(placeholders[label], strings.ToUpper(label))
		})
		summary = alertPage.ReplaceAllString(alertCode.ReplaceAllString(summary, "`$0`"), "[$1]($1)")
		fmt.Fprintf(&b, "| `%s` | %s |\n", rule[1], summary)
	}
	return b.String()
}

// The table of alerts in docs/operate/monitoring.md matches the rules.
func TestAlertTable(t *testing.T) {
	const (
		command = "go test ./internal/test/lint -run AlertTable -update-alerts"
		marker  = "<!-- The table is generated: " + command + " -->\n"
	)
	rules, err := os.ReadFile(filepath.Join(root(t), "deploy/prometheus/alerts.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(root(t), "docs/operate/monitoring.md")
	page, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	before, rest, _ := strings.Cut(string(page), marker)
	_, after, found := strings.Cut(rest, "\n## ")
	if !found {
		t.Fatalf("docs/operate/monitoring.md lacks the line %q, or a section after it", marker)
	}
	want := before + marker + "\n" + alertTable(string(rules)) + "\n## " + after
	if *updateAlerts {
		if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if string(page) != want {
		t.Errorf("docs/operate/monitoring.md is stale; run %s", command)
	}
}

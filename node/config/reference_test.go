package config

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "regenerate the reference in docs/reference/configuration.md")

// docs/reference/configuration.md matches the table of settings.
func TestReference(t *testing.T) {
	const (
		path    = "../../docs/reference/configuration.md"
		command = "go test ./node/config -run Reference -update"
		marker  = "<!-- The rest is generated: " + command + " -->\n"
	)
	page, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	intro, _, _ := strings.Cut(string(page), marker)
	want := intro + marker + reference()
	if *update {
		if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if string(page) != want {
		t.Errorf("docs/reference/configuration.md is stale; run %s", command)
	}
}

var escapeCell = strings.NewReplacer("|", `\|`, "<", `\<`, "*", `\*`, `\`, `\\`).Replace

// reference renders all settings as Markdown.
func reference() string {
	var b strings.Builder
	var all []option
	for _, g := range newConfig().groups() {
		all = append(all, g.options...)
		header := "\n## " + g.title + "\n\n| Flag | Default | Description |\n|---|---|---|\n"
		for _, o := range g.options {
			if o.help == "" || o.name == "config-file" || o.flagOnly { // the introduction has these
				continue
			}
			value, help := o.shownDefault(), escapeCell(o.help)+"."
			if value != "" {
				value = "`" + value + "`"
			}
			switch {
			case o.key == noKey:
				help += " Not available in the file."
			case o.key != "" && !o.fileOnly:
				help += " File key: `" + o.key + "`."
			}
			fmt.Fprintf(&b, "%s| %s | %s | %s |\n", header, referenceName(o), value, help)
			header = ""
		}
	}
	b.WriteString("\n## Flags without effect\n\nThese etcd flags are accepted. A non-default value logs a warning that says why it has no effect.\n\n")
	writeNames(&b, all, func(o option) bool { return o.idle != "" })
	b.WriteString("\n## Unsupported flags\n\n" + helpAbsent + "\n")
	writeNames(&b, all, func(o option) bool { return o.absent != "" })
	return b.String()
}

func referenceName(o option) string {
	if o.fileOnly {
		return "`" + cmp.Or(o.key, o.name) + "` (file only)"
	}
	return "`--" + o.name + "`"
}

// writeNames lists the selected options, with those that share a reason on one line.
func writeNames(b *strings.Builder, all []option, selected func(option) bool) {
	names := make(map[string][]string)
	for _, o := range all {
		names[o.idle+o.absent] = append(names[o.idle+o.absent], referenceName(o))
	}
	for _, o := range all {
		if related := names[o.idle+o.absent]; selected(o) && related[0] == referenceName(o) {
			fmt.Fprintf(b, "- %s\n", strings.Join(related, ", "))
		}
	}
}

// The configuration file of docs/operate/cluster.md is valid and causes no warning.
func TestSystemdExample(t *testing.T) {
	page, err := os.ReadFile("../../docs/operate/cluster.md")
	if err != nil {
		t.Fatal(err)
	}
	_, example, _ := strings.Cut(string(page), "```yaml\n")
	example, _, _ = strings.Cut(example, "```")
	path := t.TempDir() + "/latchkey.yaml"
	if err := os.WriteFile(path, []byte(example), 0o600); err != nil {
		t.Fatal(err)
	}
	c, err := Parse([]string{"--config-file", path}, nil)
	if err != nil {
		t.Fatal(err)
	}
	if c.Name != "n1" || len(c.Warnings) > 0 {
		t.Errorf("name %q, warnings %v", c.Name, c.Warnings)
	}
}

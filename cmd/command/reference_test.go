package command

import (
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

var update = flag.Bool("update", false, "regenerate the reference in docs/reference/cli.md")

func TestReferenceIsCurrent(t *testing.T) {
	const path, marker = "../../docs/reference/cli.md", "<!-- The rest is generated: go test ./cmd/command -run Reference -update -->\n"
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
	} else if diff := cmp.Diff(string(page), want); diff != "" {
		t.Errorf("docs/reference/cli.md is stale; run go test ./cmd/command -run Reference -update\n%s", diff)
	}
}

// reference renders the commands as Markdown, with each flag in one place.
func reference() string {
	var connected cobra.Command
	new(connection).register(&connected, nil)
	addEtcdctlHabits(&connected)
	shared := connected.PersistentFlags()
	var b strings.Builder
	fmt.Fprintf(&b, "\n### Connection flags\n\n```text\n%s```\n", flagUsages(shared, 0))
	for _, c := range newRoot(Streams{}).Commands() {
		if !c.Hidden && c.Name() != "completion" { // the introduction covers completion
			fmt.Fprintf(&b, "\n### %s\n\n```text\n%s```\n", c.CommandPath(), strings.Join(referenceEntries(c, shared), "\n"))
		}
	}
	return b.String()
}

// referenceEntries returns the usage, summary and own flags of a command and of each of its subcommands.
func referenceEntries(c *cobra.Command, shared *pflag.FlagSet) []string {
	entry := strings.Replace(c.UseLine(), " [flags]", "", 1)
	if c.HasAvailableSubCommands() {
		entry += " COMMAND\n"
	} else {
		entry += "\n  " + c.Short + ".\n"
	}
	own := pflag.NewFlagSet("", pflag.ContinueOnError)
	c.LocalFlags().VisitAll(func(f *pflag.Flag) {
		if s := shared.Lookup(f.Name); s == nil || s.Usage != f.Usage || s.DefValue != f.DefValue {
			own.AddFlag(f)
		}
	})
	var entries []string
	if !c.HasAvailableSubCommands() || own.HasAvailableFlags() {
		entries = []string{entry + flagUsages(own, 0)}
	}
	for _, sub := range c.Commands() {
		if !sub.Hidden {
			entries = append(entries, referenceEntries(sub, shared)...)
		}
	}
	return entries
}

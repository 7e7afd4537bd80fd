package command

import (
	"io"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/latchkey-db/latchkey/node/config"
)

// visibleCommands returns the descendants of a command that help lists.
func visibleCommands(parent *cobra.Command) (all []*cobra.Command) {
	for _, c := range parent.Commands() {
		if !c.Hidden {
			all = append(append(all, c), visibleCommands(c)...)
		}
	}
	return all
}

func helpOf(t *testing.T, c *cobra.Command, flag string) string {
	t.Helper()
	code, out := execute(t, strings.TrimPrefix(c.CommandPath(), "latchkey ")+" "+flag)
	if code != 0 {
		t.Fatalf("%s %s exits with %d: %s", c.CommandPath(), flag, code, out)
	}
	return out
}

// Every example passes the checks that precede its command's work.
func TestExamplesParse(t *testing.T) {
	t.Chdir(t.TempDir())
	var server strings.Builder
	if err := config.WriteHelp(&server); err != nil {
		t.Fatal(err)
	}
	lines := slices.Clone(examples)
	for _, found := range regexp.MustCompile(`(?m)^  (latchkey(?: .*)?)$`).FindAllStringSubmatch(exampleSection(server.String()), -1) {
		lines = append(lines, found[1])
	}
	if len(lines) == len(examples) {
		t.Errorf("latchkey --help has no examples:\n%s", &server)
	}
	for _, line := range lines {
		args := strings.Fields(line)[1:]
		if !Known(args) {
			if _, err := config.Parse(args, nil); err != nil {
				t.Errorf("%s: %v", line, err)
			}
			continue
		}
		root, ran := newRoot(Streams{Out: io.Discard, Err: io.Discard}), false
		for _, c := range visibleCommands(root) {
			c.RunE = func(*cobra.Command, []string) error { ran = true; return nil }
		}
		root.SetArgs(normalize(root, args))
		if err := root.ExecuteContext(t.Context()); err != nil || !ran {
			t.Errorf("%s: ran %t, %v", line, ran, err)
		}
	}
}

// exampleSection returns the examples of a help text, with continued lines joined.
func exampleSection(help string) string {
	_, section, _ := strings.Cut(help, "\nExamples:\n")
	section, _, _ = strings.Cut(section, "\n\n")
	return strings.ReplaceAll(section, "\\\n", "")
}

func TestShortHelp(t *testing.T) {
	const maxLines = 45
	for _, c := range visibleCommands(newRoot(Streams{})) {
		help := helpOf(t, c, "--help")
		if !strings.Contains(exampleSection(help), c.CommandPath()) {
			t.Errorf("%s has no example; add one to help_examples.go", c.CommandPath())
		}
		if n := strings.Count(help, "\n"); n > maxLines {
			t.Errorf("the help of %s has %d lines; add flags to rareFlags:\n%s", c.CommandPath(), n, help)
		}
		if strings.Contains(help, "--dial-timeout") {
			t.Errorf("the help of %s lists the connection flags:\n%s", c.CommandPath(), help)
		}
		if endpoints := c.Flag("endpoints"); endpoints != nil && !endpoints.Hidden &&
			(!strings.Contains(help, "  --endpoints ") || !strings.Contains(help, "--help-all")) {
			t.Errorf("the help of %s lacks --endpoints or --help-all:\n%s", c.CommandPath(), help)
		}
		for _, sub := range c.Commands() {
			if listed := strings.Contains(help, "\n  "+sub.Name()+"  "); listed == sub.Hidden {
				t.Errorf("the help of %s lists %s: %t", c.CommandPath(), sub.Name(), listed)
			}
		}
	}
}

func TestFullHelpListsEveryFlag(t *testing.T) {
	for _, c := range visibleCommands(newRoot(Streams{})) {
		help := helpOf(t, c, "--help-all")
		check := func(f *pflag.Flag) {
			if !f.Hidden && f.Name != helpAllFlag && !strings.Contains(help, " --"+f.Name+" ") {
				t.Errorf("%s --help-all lacks --%s", c.CommandPath(), f.Name)
			}
		}
		c.LocalFlags().VisitAll(check)
		c.InheritedFlags().VisitAll(check)
	}
}

func TestRareFlagsExist(t *testing.T) {
	root := newRoot(Streams{})
	for path, names := range rareFlags {
		c, _, err := root.Find(strings.Fields(path)[1:])
		if err != nil || c.CommandPath() != path {
			t.Fatalf("there is no command %s: %v", path, err)
		}
		for _, name := range names {
			if c.Flag(name) == nil {
				t.Errorf("%s has no flag --%s", path, name)
			}
		}
	}
}

package command

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/latchkey-db/latchkey/node/config"
)

var (
	// advisedFlags matches inline code that has a flag with a value.
	advisedFlags = regexp.MustCompile("`((?:latchkey [^`\n]*)?--[a-z-]+(?:=| [^-`])[^`\n]*)`")
	placeholder  = regexp.MustCompile(`[ =][A-Z]+( |$)|\.\.\.`)
	// notAdvice matches the flags of Helm, Kubernetes and etcdctl, and quoted messages that begin with a flag.
	notAdvice = regexp.MustCompile(`^--(set|leader-elect|dest)\b|^--\S+( [a-z]+){3}`)
)

// parseForNode parses flags for one of three nodes.
func parseForNode(args []string) (*config.Config, error) {
	return config.Parse(args, []string{
		"LATCHKEY_INITIAL_CLUSTER=default=http://localhost:2380,b=http://localhost:2382,c=http://localhost:2384",
		"LATCHKEY_INITIAL_CLUSTER_TOKEN=secret",
	})
}

func someCommandParses(c *cobra.Command, args []string) bool {
	return slices.ContainsFunc(c.Commands(), func(sub *cobra.Command) bool {
		return sub.ParseFlags(args) == nil || someCommandParses(sub, args)
	})
}

func parseAdvice(advice string) error {
	args := strings.Fields(strings.TrimPrefix(advice, "latchkey "))
	for i := range args {
		args[i] = strings.Trim(args[i], `"'`)
	}
	flag, _, _ := strings.Cut(args[0], "=")
	switch {
	case Known(args):
		c, rest, err := newRoot(Streams{}).Find(args)
		return errors.Join(err, c.ParseFlags(rest))
	case !slices.Contains(config.FlagNames(), flag) && someCommandParses(newRoot(Streams{}), args):
		return nil
	}
	_, err := parseForNode(args)
	return err
}

// The parsers accept the flag values in the manual's prose. The pages' own tests run the code blocks.
func TestAdvisedFlagValues(t *testing.T) {
	var pages []string
	for _, folder := range []string{".", "develop", "operate", "reference"} {
		found, err := filepath.Glob(filepath.Join("../../docs", folder, "*.md"))
		if err != nil || len(found) == 0 {
			t.Fatalf("found no pages in %s: %v", folder, err)
		}
		pages = append(pages, found...)
	}
	checked := 0
	for _, path := range pages {
		if filepath.Base(path) == "performance.md" {
			continue // it quotes the flags of development tools
		}
		page, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range advisedFlags.FindAllStringSubmatch(string(page), -1) {
			if placeholder.MatchString(m[1]) || notAdvice.MatchString(m[1]) {
				continue
			}
			checked++
			if err := parseAdvice(m[1]); err != nil {
				t.Errorf("%s advises %s: %v", path, m[1], err)
			}
		}
	}
	if checked < 20 {
		t.Errorf("found only %d advised values", checked)
	}
}

// The remedy for frequent elections raises the timeout. A multiple of the round-trip time alone is below the minimum on a LAN.
func TestAdvisedElectionTimeout(t *testing.T) {
	page, err := os.ReadFile("../../docs/operate/troubleshooting.md")
	if err != nil {
		t.Fatal(err)
	}
	m := advisedFlags.FindSubmatch(regexp.MustCompile(`Frequent leader changes.*`).Find(page))
	if m == nil {
		t.Fatal("the remedy for frequent leader changes gives no value")
	}
	usual, usualErr := parseForNode(nil)
	advised, err := parseForNode(strings.Fields(string(m[1])))
	if err := errors.Join(usualErr, err); err != nil {
		t.Fatal(err)
	}
	if advised.ElectionTimeout <= usual.ElectionTimeout {
		t.Errorf("%s does not raise the election timeout", m[1])
	}
}

package command

import (
	"context"
	"encoding/hex"
	"regexp"
	"runtime"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

// splitsItself reports whether automatic sharding is known to be on. It asks only if there is a key to split at.
func (u *usageRanker) splitsItself(ctx context.Context, calls latchkeyv1.PlacementClient, splits []*latchkeyv1.SplitAdvice) bool {
	if !slices.ContainsFunc(splits, func(s *latchkeyv1.SplitAdvice) bool { return len(s.GetKey()) > 0 }) {
		return false
	}
	status, err := u.request(ctx, func(ctx context.Context) (*placementStatus, error) {
		return calls.GetPlacement(ctx, new(latchkeyv1.GetPlacementRequest), anySize)
	})
	return err == nil && status.GetSettings().GetAutoShard()
}

// showSplits prints each shard's split key or the reason against one. Unless sharding is automatic, it then prints a
// command for each key. One command for all would fail for shards on different nodes.
func (u *usageRanker) showSplits(splits []*latchkeyv1.SplitAdvice, automatic bool) {
	if len(splits) == 0 {
		return
	}
	u.out.row("Split keys")
	u.out.columns("SHARD", "WRITES/S", "KEY")
	var commands []string
	for _, s := range splits {
		key := "none: " + s.GetReason()
		if len(s.GetKey()) > 0 {
			key = u.bound(s.GetKey())
			commands = append(commands, splitCommand(u.target, s.GetKey(), u.hex || runtime.GOOS == "windows"))
		}
		u.out.row(s.GetShard(), figure("%.1f", s.WritesPerSecond), key)
	}
	if len(commands) == 0 {
		return
	}
	u.out.row()
	if automatic {
		u.out.row("Automatic sharding is on, so placement splits a shard by itself if that helps; see latchkey placement plan.")
		return
	}
	u.out.row("A split helps only if a group of nodes has no shard, or if the shard keeps a core busy; see latchkey placement plan.")
	u.out.row("Otherwise it lowers the throughput, and placement never undoes it. If one of the two applies, run:")
	for _, command := range commands {
		u.out.row("  " + command)
	}
}

var (
	// bareWord needs no quotes in a shell.
	bareWord = regexp.MustCompile(`^[\w./:-][\w./:,=+-]*$`)
	// quotableKey is printable ASCII without a single quote or a backslash, which shells treat differently. It is no flag either.
	quotableKey = regexp.MustCompile(`^[^-'\\[:^print:]][^'\\[:^print:]]*$`)
)

// splitCommand returns the command line that splits at a key. A key that might not survive pasting is in hexadecimal.
func splitCommand(flags []string, key []byte, asHex bool) string {
	args := []string{shellWord(string(key))}
	if asHex || !quotableKey.Match(key) {
		args = []string{"--hex", hex.EncodeToString(key)}
	}
	return strings.Join(slices.Concat([]string{"latchkey shard split"}, flags, args), " ")
}

// shellWord quotes a word for a POSIX shell, or for cmd.exe on Windows.
func shellWord(word string) string {
	switch {
	case bareWord.MatchString(word):
		return word
	case runtime.GOOS == "windows":
		return `"` + word + `"`
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}

// targetFlags repeats the connection flags of the command line, without passwords and tokens.
func targetFlags(flags *pflag.FlagSet) (words []string) {
	flags.Visit(func(f *pflag.Flag) {
		value := f.Value.String()
		switch f.Name {
		case "user":
			value, _, _ = strings.Cut(value, ":")
		case "endpoints", "discovery-srv", "discovery-srv-name", "cacert", "cert", "key",
			"insecure-discovery", "insecure-transport", "insecure-skip-tls-verify":
		default:
			return
		}
		words = append(words, "--"+f.Name+"="+shellWord(value))
	})
	return words
}

package command

import (
	"encoding/hex"
	"regexp"
	"runtime"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

// showSplits prints each shard's split key or the reason against one, and then a command for each key. One command for
// all would fail for shards on different nodes.
func (u *usageRanker) showSplits(splits []*latchkeyv1.SplitAdvice) {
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
	u.out.row("A split usually adds capacity only if the new shard moves to other nodes; see latchkey placement plan. To split, run:")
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

package command

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// etcdctlCommands are the commands of etcdctl that have no counterpart here, by the name of their parent.
var etcdctlCommands = map[string]string{
	"latchkey": "get put del txn watch compaction lease elect auth user role alarm defrag endpoint move-leader make-mirror",
	"member":   "add update promote",
	"check":    "perf datascale",
}

// addEtcdctlHabits adds what a user of etcdctl would type to a command and its descendants: --write-out beside
// each --json, and hidden commands that point to etcdctl.
func addEtcdctlHabits(cmd *cobra.Command) {
	for _, child := range cmd.Commands() {
		addEtcdctlHabits(child)
	}
	if cmd.PersistentFlags().Lookup("endpoints") != nil && cmd.Flag("write-out") == nil { // snapshot has its own
		cmd.PersistentFlags().VarP(&writeOut{cmd: cmd}, "write-out", "w", writeOutUsage)
	}
	for name := range strings.FieldsSeq(etcdctlCommands[cmd.Name()]) {
		cmd.AddCommand(refusal(name, "this command stays with etcdctl, which works with Latchkey; run %q with the same arguments"))
	}
	if !cmd.HasParent() {
		cmd.AddCommand(refusal("downgrade", "Latchkey does not support %q; to keep a rollback possible, see latchkey upgrade finalize --help"))
	}
}

// refusal returns a hidden command that fails with a text, in which %q stands for etcdctl's command.
func refusal(name, text string) *cobra.Command {
	return &cobra.Command{
		Use: name, Short: "Run this command with etcdctl", Hidden: true, DisableFlagParsing: true, Run: func(*cobra.Command, []string) {},
		Args: func(cmd *cobra.Command, _ []string) error {
			return &messageError{fmt.Sprintf(text, "etcdctl"+strings.TrimPrefix(cmd.CommandPath(), cmd.Root().Name())), errUsage}
		},
	}
}

const writeOutUsage = "output `format`: json is the same as --json, and simple and table select the usual output"

// writeOut is the value of etcdctl's --write-out. It sets --json.
type writeOut struct{ cmd *cobra.Command }

// String returns no default.
func (*writeOut) String() string { return "" }

// Type names the value in the help text.
func (*writeOut) Type() string { return "format" }

// Set selects a format by name.
func (w *writeOut) Set(format string) error {
	asJSON := w.cmd.Flag("json")
	switch {
	case format == "simple" || format == "table":
		return nil
	case asJSON == nil:
		return fmt.Errorf("%s has only simple output", w.cmd.CommandPath())
	case format != "json":
		return fmt.Errorf("%s has only json, simple and table output", w.cmd.CommandPath())
	}
	return asJSON.Value.Set("true")
}

// splitWriteOut separates the value from an argument such as -wjson.
func splitWriteOut(arg string) string {
	if format, ok := strings.CutPrefix(arg, "-w"); ok && slices.Contains([]string{"json", "simple", "table", "fields", "protobuf"}, format) {
		return "-w=" + format
	}
	return arg
}

// leadingFlags returns the number of arguments at the start that are etcdctl's global flags or their values.
func leadingFlags(args []string) (n int) {
	global := newConnectionFlags(new(connection)).set
	global.StringP("write-out", "w", "", "")
	global.Bool("hex", false, "")
	global.Bool("json", false, "")
	for n < len(args) && isFlag(args[n]) {
		arg := splitWriteOut(args[n])
		name := flagName(arg)
		f := global.Lookup(name)
		if len(name) == 1 {
			f = global.ShorthandLookup(name)
		}
		if f == nil {
			break
		}
		n++
		if !strings.Contains(arg, "=") && f.NoOptDefVal == "" {
			n++
		}
	}
	return min(n, len(args))
}

// hoist moves a subcommand in front of the global flags that precede it, and reports whether there were any.
// The server accepts no argument other than flags and their values, so this matches none of its command lines.
func hoist(args []string) (_ []string, hoisted bool) {
	n := leadingFlags(args)
	if n == 0 || n == len(args) || isFlag(args[n]) {
		return args, false
	}
	return slices.Concat(args[n:n+1], args[:n], args[n+1:]), true
}

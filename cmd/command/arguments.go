package command

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// normalize translates the syntax of Go's flag package into cobra's. A long flag may have a single
// dash. "--" protects only the next argument, except in the lock command, where it starts the program.
func normalize(root *cobra.Command, args []string) []string {
	cmd := subcommand(root, args[0])
	if cmd == nil {
		return args
	}
	var flags, words, program []string
	if at := slices.Index(args, "--"); at >= 0 && cmd.Name() == "lock" {
		args, program = args[:at], args[at:]
	}
	for i := 1; i < len(args); i++ {
		switch arg := args[i]; {
		case arg == "--":
			i++
			if i < len(args) {
				words = append(words, args[i])
			}
		case !isFlag(arg):
			words = append(words, arg)
		case arg == "-h", arg == "--h":
			flags = append(flags, "--help")
		case flagName(arg) == helpAllFlag: // cobra knows only --help, and would run the command
			flags = append(flags, "--help", "--"+strings.TrimLeft(arg, "-"))
		default:
			name := strings.TrimLeft(splitWriteOut(arg), "-")
			if name == "" {
				name = arg
			}
			if short, _, _ := strings.Cut(name, "="); len(short) == 1 {
				if f := cmd.PersistentFlags().ShorthandLookup(short); f != nil {
					name = f.Name + name[1:]
				}
			}
			if f := cmd.Flag(name); f != nil && f.NoOptDefVal == "" {
				i++
				if i == len(args) {
					return []string{args[0], "--" + name} // cobra reports the missing value
				}
				name += "=" + args[i]
			}
			flags = append(flags, "--"+name)
		}
	}
	if at := slices.IndexFunc(words, isFlag); at >= 0 {
		return slices.Concat(args[:1], words[:at], flags, []string{"--"}, words[at:])
	}
	return slices.Concat(args[:1], words, flags, program)
}

func isFlag(arg string) bool { return len(arg) > 1 && arg[0] == '-' }

// flagName returns the name in an argument such as --name=value.
func flagName(arg string) string {
	name, _, _ := strings.Cut(strings.TrimLeft(arg, "-"), "=")
	return name
}

// arguments accepts between least and most positional arguments.
func arguments(least, most int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if len(args) < least || len(args) > most {
			return fmt.Errorf("wrong number of arguments: expected %s; %w", cmd.Use, errUsage)
		}
		return nil
	}
}

// group adds subcommands to parent. Each subcommand accepts and ignores the flags of its siblings,
// so a script can pass one set of flags to all of them.
func group(parent *cobra.Command, children ...*cobra.Command) *cobra.Command {
	for _, child := range children {
		child.Flags().VisitAll(func(f *pflag.Flag) {
			if parent.PersistentFlags().Lookup(f.Name) == nil {
				hidden := *f
				hidden.Hidden = true
				parent.PersistentFlags().AddFlag(&hidden)
			}
		})
	}
	parent.AddCommand(children...)
	requireSubcommand(parent)
	return parent
}

// requireSubcommand makes a missing or unknown subcommand a usage error. Cobra would exit with 0.
func requireSubcommand(parent *cobra.Command) {
	parent.Run = func(*cobra.Command, []string) {} // cobra validates the arguments of runnable commands only
	parent.Args = func(_ *cobra.Command, args []string) error {
		if len(args) == 0 {
			return fmt.Errorf("no command; %w", errUsage)
		}
		return fmt.Errorf("unknown command %q; %w", args[0], errUsage)
	}
}

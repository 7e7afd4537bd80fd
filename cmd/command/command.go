package command

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/latchkey-db/latchkey/internal/base/redact"
	"github.com/latchkey-db/latchkey/node/config"
)

// Exit codes. The lock command also passes on the exit code of its program.
const (
	exitFailed = 1
	exitUsage  = 2
	// exitNotAcquired is EX_TEMPFAIL: the cluster has confirmed that the lock is busy, or that waiting would deadlock.
	exitNotAcquired = 75
)

// Streams are the standard streams and the environment of the process.
type Streams struct {
	In       io.Reader
	Out, Err io.Writer
	Environ  []string
}

// errUsage marks invalid arguments.
var errUsage = errors.New("see --help")

// exitError ends a command with a specific exit code. If err is nil, nothing is printed.
type exitError struct {
	code int
	err  error
}

// Error returns the message to print.
func (e *exitError) Error() string {
	if e.err == nil {
		return ""
	}
	return e.err.Error()
}

// Unwrap returns the failure, if there is one.
func (e *exitError) Unwrap() error { return e.err }

// newRoot returns the command tree.
func newRoot(s Streams) *cobra.Command {
	return rootOf(s, lockCommand(s), locksCommand(s), shardCommand(s), placementCommand(s), memberCommand(s), quotaCommand(s), usageCommand(s), checkCommand(s),
		upgradeCommand(s), snapshotCommand(s), recoverCommand(s), undoCommand(s), migrateCommand(s), devCommand(s), kubernetesCommand(s))
}

// rootFor returns a tree that has the named command, if that exists. Scripts run lock often, so it does not pay for the others.
func rootFor(s Streams, name string) *cobra.Command {
	if name == "lock" {
		return rootOf(s, lockCommand(s))
	}
	return newRoot(s)
}

func rootOf(s Streams, commands ...*cobra.Command) *cobra.Command {
	root := &cobra.Command{
		Use: "latchkey", SilenceErrors: true, SilenceUsage: true,
		// The root's flags are the server's. Cobra only completes them.
		DisableFlagParsing: true,
		ValidArgsFunction:  completeServerFlag,
	}
	root.SetIn(cmp.Or[io.Reader](s.In, strings.NewReader("")))
	root.SetOut(s.Out)
	root.SetErr(s.Err)
	root.SetFlagErrorFunc(func(_ *cobra.Command, err error) error { return fmt.Errorf("%w; %w", err, errUsage) })
	addHelp(root)
	root.AddCommand(commands...)
	addEtcdctlHabits(root)
	root.InitDefaultCompletionCmd()
	requireSubcommand(subcommand(root, "completion"))
	return root
}

func completeServerFlag(_ *cobra.Command, _ []string, prefix string) (flags []string, _ cobra.ShellCompDirective) {
	for _, flag := range config.FlagNames() {
		if prefix != "" && strings.HasPrefix(flag, prefix) {
			flags = append(flags, flag)
		}
	}
	return flags, cobra.ShellCompDirectiveDefault
}

// subcommand returns the named child of a command, or nil.
func subcommand(parent *cobra.Command, name string) *cobra.Command {
	for _, c := range parent.Commands() {
		if c.Name() == name {
			return c
		}
	}
	return nil
}

// Known reports whether the binary's arguments select a subcommand. All other arguments are the server's.
func Known(args []string) bool {
	if moved, hoisted := hoist(args); hoisted {
		// The server has some of these flags too, and explains a stray argument after them.
		return Known(moved[:1]) || !slices.Contains(config.FlagNames(), "--"+flagName(args[0]))
	}
	if len(args) > 1 && args[0] == "help" {
		args = args[1:]
	}
	return len(args) > 0 && (args[0] == cobra.ShellCompRequestCmd || args[0] == cobra.ShellCompNoDescRequestCmd ||
		subcommand(rootFor(Streams{}, args[0]), args[0]) != nil)
}

// Run runs a subcommand until it ends or ctx is cancelled, and returns its exit code.
func Run(ctx context.Context, args []string, s Streams) int {
	return exitCode(dispatch(ctx, args, s))
}

// dispatch runs a subcommand, and prints the error that it returns.
func dispatch(ctx context.Context, args []string, s Streams) error {
	args, hoisted := hoist(args)
	root := rootFor(s, args[0])
	if hoisted && subcommand(root, args[0]) == nil {
		// The argument is not quoted, because it may be a misplaced password.
		_, _ = fmt.Fprintln(s.Err, "latchkey: the connection flags are not followed by a command that takes them; see latchkey --help")
		return errUsage
	}
	root.SetArgs(normalize(root, args))
	cmd, err := root.ExecuteContextC(ctx)
	if err == nil {
		return nil
	}
	if text := err.Error(); text != "" {
		_, _ = fmt.Fprintf(s.Err, "latchkey %s: %s\n", args[0], escape(redact.Message(text))) // there is nowhere else to report to
		for _, line := range diagnose(cmd.Context(), err) {                                   //nolint:contextcheck // derived from ctx
			_, _ = fmt.Fprintf(s.Err, "  %s\n", escape(redact.Message(line)))
		}
	}
	return err
}

func exitCode(err error) int {
	var exit *exitError
	switch {
	case err == nil:
		return 0
	case errors.As(err, &exit):
		return exit.code
	case errors.Is(err, errUsage):
		return exitUsage
	default:
		return exitFailed
	}
}

package command

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

const (
	helpAllFlag = "help-all"
	helpWidth   = 80
)

// addHelp gives a command tree its help: a short one for --help, and one with every flag for --help-all.
func addHelp(root *cobra.Command) {
	all := root.PersistentFlags().Bool(helpAllFlag, false, "print the help with every flag")
	root.SetHelpFunc(func(cmd *cobra.Command, _ []string) {
		_, _ = io.WriteString(cmd.OutOrStdout(), helpText(cmd, *all)) // there is nowhere else to report to
	})
}

// helpText puts the details of a description last, so that the commands, examples and flags are on the first screen.
func helpText(cmd *cobra.Command, all bool) string {
	summary, details, _ := strings.Cut(strings.TrimSpace(cmp.Or(cmd.Long, cmd.Short+".")), "\n\n")
	usage := cmd.UseLine()
	if cmd.HasAvailableSubCommands() {
		usage = cmd.CommandPath() + " COMMAND [flags]"
	}
	common, rare, connecting := classifyFlags(cmd)
	if all {
		common.AddFlagSet(rare)
	}

	var b strings.Builder
	section := func(title, body string) {
		if body != "" {
			fmt.Fprintf(&b, "\n%s:\n%s", title, body)
		}
	}
	b.WriteString(summary + "\n")
	section("Usage", "  "+usage+"\n")
	section("Commands", commandList(cmd))
	section("Examples", indented(examplesOf(cmd)))
	section("Flags", flagUsages(common, helpWidth))
	if all {
		section("Aliases", indented(cmd.Aliases))
		section("Connection flags", flagUsages(connecting, helpWidth))
	}
	if details != "" {
		b.WriteString("\n" + details + "\n")
	}
	switch {
	case all:
	case connecting.HasFlags():
		b.WriteString("\nUse --help-all to list every flag, including TLS, authentication and timeouts.\n")
	case rare.HasFlags():
		b.WriteString("\nUse --help-all to list every flag.\n")
	}
	return b.String()
}

// classifyFlags separates the flags of the short help from the rare ones and from the other connection flags.
func classifyFlags(cmd *cobra.Command) (common, rare, connecting *pflag.FlagSet) {
	common, rare, connecting = new(pflag.FlagSet), new(pflag.FlagSet), new(pflag.FlagSet)
	common.SortFlags, rare.SortFlags, connecting.SortFlags = true, true, true
	shared := newConnectionFlags(new(connection)).set
	classify := func(f *pflag.Flag) {
		switch {
		case f.Hidden || f.Name == "help" || f.Name == helpAllFlag:
		case slices.Contains(rareFlags[cmd.CommandPath()], f.Name):
			rare.AddFlag(f)
		case f.Usage == writeOutUsage || shared.Lookup(f.Name) != nil && f.Name != "endpoints":
			connecting.AddFlag(f)
		default:
			common.AddFlag(f)
		}
	}
	cmd.LocalFlags().VisitAll(classify)
	cmd.InheritedFlags().VisitAll(classify)
	return common, rare, connecting
}

// flagUsages lists flags in lines of at most width columns, or without wrapping if width is 0. It hides the
// IsBoolFlag method of their values, because pflag would widen the list with "[=true|false]" after each switch.
func flagUsages(flags *pflag.FlagSet, width int) string {
	shown := new(pflag.FlagSet)
	flags.VisitAll(func(f *pflag.Flag) {
		plain := *f
		if f.Value.Type() == "bool" {
			plain.Value = struct{ pflag.Value }{f.Value}
		}
		shown.AddFlag(&plain)
	})
	return shown.FlagUsagesWrapped(width)
}

func commandList(cmd *cobra.Command) string {
	var lines []string
	width := 0
	commands := slices.DeleteFunc(slices.Clone(cmd.Commands()), func(c *cobra.Command) bool { return !c.IsAvailableCommand() })
	for _, c := range commands {
		width = max(width, len(c.Name()))
	}
	for _, c := range commands {
		lines = append(lines, fmt.Sprintf("%-*s  %s", width, c.Name(), c.Short))
	}
	return indented(lines)
}

func indented(lines []string) string {
	var b strings.Builder
	for _, line := range lines {
		b.WriteString("  " + line + "\n")
	}
	return b.String()
}

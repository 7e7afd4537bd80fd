package config

import (
	"bytes"
	"fmt"
	"io"
	"strings"
)

const helpIntro = `Usage:

  latchkey [flags]      start a node
  latchkey --validate   check a node's flags and files without starting it
  latchkey dev          run a local cluster with shards (dev --help)
  latchkey lock ...     run a command under a lock (lock --help)
  latchkey locks ...    inspect locks and their waiters (locks --help)
  latchkey shard ...    list, split and merge shards (shard --help)
  latchkey placement    configure replicas and voters (placement --help)
  latchkey member ...   list and remove members (member --help)
  latchkey quota ...    limit the keys under a prefix (quota --help)
  latchkey usage ...    find who fills or loads the store (usage --help)
  latchkey check        check health, or whether a node can stop (check --help)
  latchkey upgrade ...  show and finalize an upgrade (upgrade --help)
  latchkey snapshot ... save, verify and restore backups (snapshot --help)
  latchkey recover ...  build a backup after a loss of quorum (recover --help)
  latchkey undo ...     return a prefix to an earlier state (undo --help)
  latchkey migrate ...  move a cluster from or to etcd (migrate --help)
  latchkey completion   print a shell completion script (completion --help)
  latchkey version      print the version, as --version does
  latchkey help         print this help, as --help does

Every flag can also be set in the environment: --data-dir as LATCHKEY_DATA_DIR
or ETCD_DATA_DIR. Flags take precedence, then LATCHKEY_, then ETCD_.
`

const helpIdle = `These etcd flags are accepted but have no effect. A non-default value logs a
warning:
`

const helpAbsent = `These etcd flags are not supported. Setting one prevents startup:
`

// WriteHelp writes the help text, in the table's groups.
func WriteHelp(w io.Writer) error {
	var b bytes.Buffer
	b.WriteString(helpIntro)
	var idle, absent []string
	for _, g := range newConfig().groups() {
		title := "\n" + g.title + ":\n"
		for _, o := range g.options {
			switch {
			case o.fileOnly || g.title == obsolete:
			case o.idle != "":
				idle = append(idle, "--"+o.name)
			case o.absent != "":
				absent = append(absent, "--"+o.name)
			default:
				b.WriteString(title)
				title = ""
				writeOption(&b, &o)
			}
		}
	}
	b.WriteString("\n" + helpIdle)
	writeLines(&b, "  ", idle)
	b.WriteString("\n" + helpAbsent)
	writeLines(&b, "  ", absent)
	if _, err := w.Write(b.Bytes()); err != nil {
		return fmt.Errorf("write help: %w", err)
	}
	return nil
}

// shownDefault returns the value that is the same as omitting the option, or "" if there is none to show.
func (o *option) shownDefault() string {
	if _, presenceMatters := o.value.(noted); presenceMatters {
		return ""
	}
	return o.value.String()
}

func writeOption(b *bytes.Buffer, o *option) {
	fmt.Fprintf(b, "  --%s", o.name)
	switch def := o.shownDefault(); {
	case o.value.kind() == kindSwitch && def != "true":
	case def == "":
		b.WriteString(" VALUE")
	default:
		fmt.Fprintf(b, " '%s'", def)
	}
	b.WriteByte('\n')
	writeLines(b, "        ", strings.Fields(o.help+"."))
}

// writeLines writes words in lines of up to 79 characters, each after indent.
func writeLines(b *bytes.Buffer, indent string, words []string) {
	const width = 79
	line := indent
	for _, w := range words {
		if len(line)+len(w) > width && line != indent {
			b.WriteString(strings.TrimRight(line, " ") + "\n")
			line = indent
		}
		line += w + " "
	}
	b.WriteString(strings.TrimRight(line, " ") + "\n")
}

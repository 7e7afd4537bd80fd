package config

import (
	"bytes"
	"fmt"
	"io"
	"strings"
)

const helpIntro = `Latchkey is a replicated lock and coordination store with etcd's v3 API.

Usage:
  latchkey [flags]           start a node
  latchkey COMMAND [flags]   run a command; see latchkey COMMAND --help

Commands:
  dev         run a local cluster with shards
  lock        run a command under a lock
  locks       inspect locks and their waiters
  check       check health, or whether a node can stop
  member      list and remove members
  shard       list, split and merge shards
  placement   configure replicas and voters
  quota       limit the keys under a prefix
  usage       find who fills or loads the store
  snapshot    save, verify and restore backups
  recover     build a backup after a loss of quorum
  undo        return a prefix to an earlier state
  upgrade     show and finalize an upgrade
  migrate     move a cluster from or to etcd
  completion  print a shell completion script
  version     print the version

Examples:
  latchkey --name n1 --data-dir n1.latchkey
  latchkey lock ledger -- echo locked
  latchkey locks show ledger
`

const helpCommon = `
Common flags of a node:
  --name NAME                         name of this node, unique in the cluster
  --data-dir DIRECTORY                data directory (default: NAME.latchkey)
  --listen-client-urls URLS           URLs to listen on for clients
  --advertise-client-urls URLS        URLs at which clients reach this node
  --listen-peer-urls URLS             URLs to listen on for other nodes
  --initial-advertise-peer-urls URLS  URLs at which other nodes reach this node
  --initial-cluster NAME=URL,...      members of a new cluster
  --config-file FILE                  read the settings from a YAML file
  --validate                          check the settings without starting

Use --help-all to list every flag, including TLS, backups, limits and logging.
`

const helpVariables = `
Every flag can also be set in the environment: --data-dir as LATCHKEY_DATA_DIR
or ETCD_DATA_DIR. Flags take precedence, then LATCHKEY_, then ETCD_.
`

const helpIdle = `These etcd flags are accepted but have no effect. A non-default value logs a
warning:
`

const helpAbsent = `These etcd flags are not supported. Setting one prevents startup:
`

// WriteHelp writes the short help: the commands, examples and the common flags.
func WriteHelp(w io.Writer) error { return writeHelp(w, helpIntro+helpCommon) }

// WriteFullHelp writes the help with every flag, in the table's groups.
func WriteFullHelp(w io.Writer) error {
	var b bytes.Buffer
	b.WriteString(helpIntro + helpVariables)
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
	return writeHelp(w, b.String())
}

func writeHelp(w io.Writer, text string) error {
	if _, err := io.WriteString(w, text); err != nil {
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

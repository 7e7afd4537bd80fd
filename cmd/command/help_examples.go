package command

import (
	"strings"

	"github.com/spf13/cobra"
)

// maxExamples bounds the examples in one help text.
const maxExamples = 3

// examples has at least one line for each command. A group shows its first lines, so the commonest come first.
var examples = []string{
	"latchkey check --endpoints 10.0.0.1:2379,10.0.0.2:2379,10.0.0.3:2379",
	"latchkey check --stop n2",

	"latchkey completion bash",
	"latchkey completion zsh",
	"latchkey completion fish",
	"latchkey completion powershell",

	"latchkey dev",
	"latchkey dev --nodes 5 --shards 8 --dir cluster",

	"latchkey lock ledger -- echo locked",
	"latchkey lock cron/report --wait 0 --hold-at-least 1h -- echo reporting",
	"latchkey lock builders --permits 1 --of 4 -- sleep 60",

	"latchkey locks ls --by-wait",
	"latchkey locks show accounts/42",
	"latchkey locks expired accounts/",
	"latchkey locks force-release accounts/42 14092 --reason hung",
	"latchkey locks ls accounts/ --json",
	"latchkey locks watch accounts/42",

	"latchkey member list",
	"latchkey member remove n3",
	"latchkey member allow n3",
	"latchkey member scale latchkey 3 --from 5",

	"latchkey migrate --to latchkey etcd.db --rehearse --endpoints e1:2379,e2:2379,e3:2379",
	"latchkey migrate --to latchkey etcd.db --endpoints e1:2379,e2:2379,e3:2379",

	"latchkey placement status",
	"latchkey placement set --replication-factor 3",
	"latchkey placement drain n6",
	"latchkey placement set --auto-shard on",
	"latchkey placement set --preferred-leaders node=n1,zone=east",
	"latchkey placement undrain n6",
	"latchkey placement plan",
	"latchkey placement pause",
	"latchkey placement resume",

	"latchkey quota list",
	"latchkey quota set billing/ --bytes 100MiB --keys 50000",
	"latchkey quota remove billing/",
	"latchkey quota set billing/ --writes-per-second 500 --log-only",
	"latchkey quota set billing/ --long-wait 30s",

	"latchkey recover n3.latchkey --output recovered.db",

	"latchkey shard list",
	"latchkey shard split /jobs/ /users/",
	"latchkey shard merge /users/",
	"latchkey shard move 3 n1 n4",

	"latchkey snapshot save backup.db",
	"latchkey snapshot status backup.db",
	"latchkey snapshot restore backup.db --data-dir restored.latchkey",

	"latchkey undo find config/",
	"latchkey undo plan config/ --revision 41 --output undo.plan",
	"latchkey undo apply undo.plan",

	"latchkey upgrade status",
	"latchkey upgrade finalize",

	"latchkey usage",
	"latchkey usage jobs/ --by-count --since 10m",
}

// rareFlags are the flags that the short help omits, by command. It also omits the connection flags, except --endpoints.
var rareFlags = map[string][]string{
	"latchkey lock":             {"client", "kill-after"},
	"latchkey placement set":    {"dead-after", "split-load", "split-size", "system-voters", "window"},
	"latchkey snapshot":         {"skip-hash-check", "write-out"},
	"latchkey snapshot save":    {"skip-hash-check", "write-out"},
	"latchkey snapshot restore": {"bump-revision", "initial-splits", "mark-compacted", "replication-factor", "skip-hash-check", "skip-placement", "skip-quotas", "wal-dir", "write-out"},
	"latchkey undo plan":        {"skip-hash-check"},
}

// examplesOf returns the first examples of a command and its subcommands.
func examplesOf(cmd *cobra.Command) (found []string) {
	for _, line := range examples {
		if strings.HasPrefix(line+" ", cmd.CommandPath()+" ") && len(found) < maxExamples {
			found = append(found, line)
		}
	}
	return found
}

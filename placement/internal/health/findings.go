package health

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/base/natural"
	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/system"
)

// findings collects findings, and merges those that differ only in their shard.
type findings []*latchkeyv1.Finding

func (f *findings) add(text, remedy string, nodes ...string) {
	f.addLinked(text, remedy, nil, nodes...)
}

// addLinked adds a finding that has its own remedy in the console.
func (f *findings) addLinked(text, remedy string, console *latchkeyv1.ConsoleRemedy, nodes ...string) {
	*f = append(*f, &latchkeyv1.Finding{Text: text, Remedy: remedy, Console: console, Nodes: nodes})
}

func onUsagePage(text string) *latchkeyv1.ConsoleRemedy {
	return &latchkeyv1.ConsoleRemedy{Text: text, Page: latchkeyv1.ConsoleRemedy_PAGE_USAGE}
}

func onShardsPage(text string) *latchkeyv1.ConsoleRemedy {
	return &latchkeyv1.ConsoleRemedy{Text: text, Page: latchkeyv1.ConsoleRemedy_PAGE_SHARDS}
}

func (f *findings) addShard(shard uint64, text, remedy string, nodes []string) {
	i := slices.IndexFunc(*f, func(x *latchkeyv1.Finding) bool {
		return x.GetText() == text && x.GetRemedy() == remedy && slices.Equal(x.GetNodes(), nodes)
	})
	if i < 0 {
		i = len(*f)
		f.add(text, remedy, nodes...)
	}
	(*f)[i].Shards = append((*f)[i].Shards, shard)
}

// finish puts the names of the shards in front of each text. It is called once.
func (f *findings) finish() []*latchkeyv1.Finding {
	for _, x := range *f {
		if len(x.GetShards()) > 0 {
			x.Text = describeShards(x.GetShards()) + ": " + x.GetText()
		}
	}
	return *f
}

func describeShards(shards []uint64) string {
	var parts, data []string
	for _, id := range shards {
		if id == shardmap.SystemShard {
			parts = append(parts, "the system shard")
		} else {
			data = append(data, strconv.FormatUint(id, 10))
		}
	}
	if len(data) == 1 {
		parts = append(parts, "shard "+data[0])
	} else if len(data) > 1 {
		parts = append(parts, "shards "+list(data))
	}
	return strings.Join(parts, " and ")
}

func nameOf(state *system.State, node uint64) string {
	if node == 0 {
		return "an unknown member"
	}
	return cmp.Or(state.Nodes[node].Name, strconv.FormatUint(node, 16))
}

func namesOf(state *system.State, nodes []uint64) (names []string) {
	for _, n := range nodes {
		names = append(names, nameOf(state, n))
	}
	slices.SortFunc(names, natural.Compare)
	return names
}

func list(names []string) string { return strings.Join(names, ",") }

package main

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/latchkey-db/latchkey/bench/internal/rig"
)

const (
	streamCalls = "latchkey_lock_stream_calls_total"
	// grouped is the percentage of the calls on lock streams that ran in a call group.
	grouped = "grouped, %"
	// singlePrefix and a reason name the percentage that ran alone for that reason.
	singlePrefix = "single, %: "
	mainReasons  = 3
)

// addGrouping adds the percentages of the calls between two scrapes to values, if the servers have counted any.
func addGrouping(values map[string]float64, began, ended series) {
	calls := make(series)
	for key, v := range ended {
		calls[key] = v - began[key]
	}
	paths := calls.by(streamCalls, "path", "")
	total := paths["grouped"] + paths["single"]
	if total == 0 {
		return
	}
	values[grouped] = 100 * paths["grouped"] / total
	for reason, n := range calls.by(streamCalls, "reason", `path="single"`) {
		if n > 0 {
			values[singlePrefix+reason] = 100 * n / total
		}
	}
}

// grouping writes a row for each figure and server that has these percentages.
func (p page) grouping(b *strings.Builder) {
	header := "\n## Calls on lock streams\n\n| work | server | " + grouped + " | main reasons for single calls, mean % of all calls |\n|---|---|--:|---|\n"
	for _, g := range p.groups {
		for _, f := range g.figures {
			for _, v := range f.variants(p.servers) {
				if shares := slices.Collect(maps.Values(p.report.values(f.key, v.name(), grouped))); len(shares) > 0 {
					fmt.Fprintf(b, "%s| %s | %s | %.1f | %s |\n", header, f.title, v.name(), rig.Median(shares), p.reasons(f, v, len(shares)))
					header = ""
				}
			}
		}
	}
}

// reasons lists the most frequent reasons for single calls.
func (p page) reasons(f figure, v variant, rounds int) string {
	means := make(map[string]float64)
	for _, s := range p.report.Samples {
		for key, share := range s.Values {
			if reason, ok := strings.CutPrefix(key, singlePrefix); ok && s.Figure == f.key && s.Server == v.name() && s.Failed == "" {
				means[reason] += share / float64(rounds)
			}
		}
	}
	reasons := slices.SortedFunc(maps.Keys(means), func(a, b string) int { return cmp.Or(cmp.Compare(means[b], means[a]), cmp.Compare(a, b)) })
	reasons = reasons[:min(len(reasons), mainReasons)]
	for i, reason := range reasons {
		reasons[i] = fmt.Sprintf("%s %.1f", reason, means[reason])
	}
	return strings.Join(reasons, ", ")
}

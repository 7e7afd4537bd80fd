package main

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

const (
	defaultRows = "nine,nine-unsharded,six,etcd,separate"
	latencyRows = "three,nine"
	// etcdName is the name of etcd's binary.
	etcdName = "etcd"
	// factor is the replication factor, and the number of the system shard's voters.
	factor = 3
)

// layout describes one cluster, or several equal ones.
type layout struct {
	// nodes and shards are per cluster.
	clusters, nodes, shards int
	etcd                    bool
}

// presets are the rows by name, with their default workloads.
var presets = map[string]struct {
	layout
	workloads string
}{
	"three":          {referenceLayout, "mutex"},
	"six":            {layout{clusters: 1, nodes: 6, shards: 2}, "mutex"},
	"nine":           {layout{clusters: 1, nodes: 9, shards: 3}, allWorkloads},
	"nine-unsharded": {layout{clusters: 1, nodes: 9, shards: 1}, "mutex"},
	"etcd":           {layout{clusters: 1, nodes: 9, shards: 1, etcd: true}, "mutex"},
	"etcd-three":     {layout{clusters: 1, nodes: 3, shards: 1, etcd: true}, "mutex"},
	"separate":       {layout{clusters: 3, nodes: 3, shards: 1}, "mutex"},
}

// referenceLayout is the cluster that all rows are compared with.
var referenceLayout = layout{clusters: 1, nodes: 3, shards: 1}

func (l layout) title() string {
	if l.etcd {
		return fmt.Sprintf("%d etcd nodes", l.nodes)
	}
	title := fmt.Sprintf("%d nodes, %d shard", l.nodes, l.shards)
	if l.shards > 1 {
		title += "s"
	}
	if l.clusters > 1 {
		title = fmt.Sprintf("%d clusters of %s", l.clusters, title)
	}
	return title
}

// row is a layout with a binary, and the workloads that run on it.
type row struct {
	layout
	name   string
	binary *binary
	// reference is the binary of the reference: the row's own, or for etcd the first Latchkey.
	reference *binary
	workloads []workload
}

// parseRows returns each row of a list once for each binary that can run it. The first binary must be Latchkey.
// If works is empty, each row has its default workloads.
func parseRows(list, works string, binaries []*binary) (rows []row, _ error) {
	for word := range strings.SplitSeq(list, ",") {
		name, only, restricted := strings.Cut(word, "@")
		r, err := parseRow(name, works)
		if err != nil {
			return nil, err
		}
		before := len(rows)
		for _, b := range binaries {
			if r.etcd == (b.name == etcdName) && (!restricted || b.name == only) {
				r.binary, r.reference = b, b
				if r.etcd {
					r.reference = binaries[0]
				}
				rows = append(rows, r)
			}
		}
		if len(rows) == before {
			return nil, fmt.Errorf("row %s has no binary named %q: name it in -latchkey", name, only)
		}
	}
	// etcd may be left without a workload.
	rows = slices.DeleteFunc(rows, func(r row) bool { return len(r.workloads) == 0 })
	if len(rows) == 0 {
		return nil, fmt.Errorf("etcd cannot run %s: choose another row or workload", works)
	}
	return rows, nil
}

// parseRow parses NAME[:SHARDS].
func parseRow(text, works string) (r row, err error) {
	name, shards, resharded := strings.Cut(text, ":")
	preset, ok := presets[name]
	if !ok {
		return r, fmt.Errorf("unknown row %q: expected one of %s", name, strings.Join(slices.Sorted(maps.Keys(presets)), ","))
	}
	r = row{layout: preset.layout, name: text}
	if resharded {
		r.shards, err = strconv.Atoi(shards)
		if err != nil || r.shards < 1 || r.shards > prefixes || r.etcd {
			return r, fmt.Errorf("invalid row %q: only Latchkey has shards, from 1 to %d", text, prefixes)
		}
	}
	for work := range strings.SplitSeq(cmp.Or(works, preset.workloads), ",") {
		i := slices.IndexFunc(workloads, func(w workload) bool { return w.name == work })
		if i < 0 {
			return r, fmt.Errorf("unknown workload %q: expected one of %s", work, allWorkloads)
		}
		if !r.etcd || !workloads[i].native {
			r.workloads = append(r.workloads, workloads[i])
		}
	}
	return r, nil
}

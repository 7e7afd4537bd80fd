package endurance

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// resources are the quantities that must level off. The one without a metric is the size of the data directory.
var resources = [...]struct {
	name, metric string
	unit         float64
	noisy        bool // it varies twofold between rounds, so the median of one third can be low by chance
}{
	{"MiB resident", "process_resident_memory_bytes", harness.MiB, false},
	{"descriptors", "process_open_fds", 1, false},
	{"goroutines", "go_goroutines", 1, false},
	{"MiB on disk", "", harness.MiB, true},
}

// usage has each resource's mean over the nodes. A single node's varies with the replicas that it holds.
type usage [len(resources)]float64

// String lists the means.
func (u usage) String() string {
	parts := make([]string, len(u))
	for i, r := range resources {
		parts[i] = fmt.Sprintf("%.0f %s", u[i], r.name)
	}
	return "per node: " + strings.Join(parts, ", ")
}

func (c *Cluster) sample() (u usage) {
	for _, n := range c.Nodes {
		stored, err := n.Stored()
		c.must(err)
		for i, r := range resources {
			value := float64(stored)
			if r.metric != "" {
				c.await(func(ctx context.Context) error { value, err = n.Metric(ctx, r.metric); return err })
			}
			u[i] += value / r.unit / Nodes
		}
	}
	return u
}

const (
	// minRounds is the number of samples that growing needs.
	minRounds = 9
	// maxGrowth allows for the varying number of shards.
	maxGrowth = 1.25
)

// growing describes the resources whose median in the last third of a run exceeds that of the middle third by maxGrowth.
// A noisy resource must exceed the first third's too.
func growing(usages []usage) (found []string) {
	third := len(usages) / 3
	for i, r := range resources {
		median := func(part []usage) float64 {
			return slices.SortedFunc(slices.Values(part), func(a, b usage) int { return cmp.Compare(a[i], b[i]) })[len(part)/2][i]
		}
		before := median(usages[third : 2*third])
		if r.noisy {
			before = max(before, median(usages[:third]))
		}
		if after := median(usages[len(usages)-third:]); after > maxGrowth*before {
			found = append(found, fmt.Sprintf("from %.0f to %.0f %s", before, after, r.name))
		}
	}
	return found
}

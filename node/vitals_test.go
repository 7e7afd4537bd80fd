//go:build integration

package node

import (
	"testing"

	"github.com/latchkey-db/latchkey/placement/vitals"
)

func TestNodeExportsEveryVital(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 2, "--backup-url="+t.TempDir())
	c.machines[0].dir = t.TempDir() // a file system in memory reports no free space
	c.start(c.machines...)
	for metric := range vitals.Windows {
		until(t, string(metric), func() bool { return c.machines[0].node.vitals.Report(t.Context()).Has(metric) })
	}
}

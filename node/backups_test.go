//go:build integration

package node

import (
	"io"
	"testing"
)

func TestNoScheduledBackupWithoutAQuorum(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	c.start(c.machines...)
	c.put("a", "v")
	c.stop(c.machines[1:]...)
	if c.machines[0].node.writeBackup(t.Context(), io.Discard) == nil {
		t.Error("the node backs up data that may be stale")
	}
}

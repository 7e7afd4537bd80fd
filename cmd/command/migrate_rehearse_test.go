package command

import (
	"os"
	"path/filepath"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
)

func TestMigrateRehearsal(t *testing.T) {
	t.Parallel()
	n := startLiveNode(t)
	lease, err := n.Client.Grant(t.Context(), 600)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := n.Client.Put(t.Context(), "lock/\x1b", "", clientv3.WithLease(lease.ID)); err != nil {
		t.Fatal(err)
	}
	rehearse := "migrate --to etcd " + filepath.Join(n.dir, "db") + " --rehearse"
	n.run(rehearse, 0, "No lease is shorter")
	n.run(rehearse+" --switch-time 10m", exitFailed, `lock/\x1b`)
	n.run("migrate --to etcd db --switch-time 1s", exitUsage, "requires --rehearse")
	if left, _ := os.ReadDir(n.dir); len(left) > 0 {
		t.Errorf("files: %v", left)
	}
}

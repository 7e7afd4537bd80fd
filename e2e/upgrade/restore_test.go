//go:build upgrade

package upgrade

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/internal/format/backup"
)

// This version and the latest release derive the same identity from a backup, and each starts the other's directory.
func TestRestoredDirectoriesAreInterchangeable(t *testing.T) {
	t.Parallel()
	var content bytes.Buffer
	succeed(t, backup.Save(&content, 7, func(w *backup.Writer) error {
		w.Lease(&pb.LeaseGrantRequest{ID: 5, TTL: 600})
		w.Key(&mvccpb.KeyValue{Key: []byte("a"), CreateRevision: 6, ModRevision: 6, Version: 1, Lease: 5})
		w.Key(&mvccpb.KeyValue{Key: []byte("z"), CreateRevision: 7, ModRevision: 7, Version: 1, Lease: 5})
		return nil
	}))
	file := filepath.Join(t.TempDir(), "backup")
	succeed(t, os.WriteFile(file, content.Bytes(), 0o600))
	now, err := harness.Server()
	succeed(t, err)
	before := latestRelease.server(t)

	var identities []string
	for restorer, server := range map[string]string{now: before, before: now} {
		p := &harness.Process{T: t, Dir: t.TempDir(), Addr: harness.FreeAddr(t)}
		p.Wrap = []string{"sh", "-c", `shift; exec "$0" "$@"`, server} // replaces the harness's binary
		if out, err := exec.CommandContext(t.Context(), restorer, "snapshot", "restore", file, "--data-dir", p.Dir, "--initial-splits=m").CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		identity, err := os.ReadFile(filepath.Join(p.Dir, "node.json"))
		succeed(t, err)
		identities = append(identities, string(identity))
		p.Start()
		client := p.Client()
		lease, err := client.TimeToLive(t.Context(), 5, clientv3.WithAttachedKeys())
		succeed(t, errors.Join(err, client.Close()))
		p.Kill()
		if _, err := os.Stat(filepath.Join(p.Dir, "restore")); err == nil || len(lease.Keys) != 2 {
			t.Errorf("restored by %s: the lease has the keys %q; restore/: %v", restorer, lease.Keys, err)
		}
	}
	if identities[0] != identities[1] {
		t.Errorf("the identities differ: %s", identities)
	}
}

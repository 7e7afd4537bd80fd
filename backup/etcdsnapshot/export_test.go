package etcdsnapshot

import (
	"bytes"
	"fmt"
	"path/filepath"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/internal/format/backup"
)

func TestExportChangesOnlyTheRevision(t *testing.T) {
	saved := func(rev int64) []byte {
		var file bytes.Buffer
		err := backup.Save(&file, rev, func(b *backup.Writer) error {
			b.Lease(&pb.LeaseGrantRequest{ID: -7, TTL: 10})
			b.Auth(&pb.AuthStatusResponse{Enabled: true, AuthRevision: 9})
			b.Role(&authpb.Role{Name: []byte("role")})
			b.User(&authpb.User{Name: []byte("user"), Password: []byte("hash"), Roles: []string{"role"}})
			for i := range int64(2*exportRecords + 1) {
				b.Key(&mvccpb.KeyValue{Key: fmt.Appendf(nil, "%05d", i), CreateRevision: 2, ModRevision: 100 - i%50, Version: 3, Lease: i % 2 * -7})
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
		return file.Bytes()
	}
	path, from := filepath.Join(t.TempDir(), "db"), saved(100)
	if err := Export(path, bytes.NewReader(from), int64(len(from))); err != nil {
		t.Fatal(err)
	}
	s, err := Open(path, false)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	var back bytes.Buffer
	if err := s.Save(&back); err != nil || !bytes.Equal(back.Bytes(), saved(100+exportBump)) {
		t.Errorf("the snapshot differs from the backup: %+v, %v", s.Summary(), err)
	}
}

package restore

import (
	"bytes"
	"errors"
	"io"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/internal/format/backup"
	"github.com/latchkey-db/latchkey/internal/raft"
)

// No byte of a table may escape the verification, not even in the footer.
func TestVerifyFindsDamageInEveryByte(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	var file bytes.Buffer
	must(backup.Save(&file, 1, func(b *backup.Writer) error {
		b.Key(&mvccpb.KeyValue{Key: []byte("key"), CreateRevision: 1, ModRevision: 1, Version: 1})
		return nil
	}))
	disk := vfs.NewMem()
	state := raft.StateOptions(disk, pebble.DefaultLogger)
	tables := &Tables{FS: disk, Dir: "/tables", Options: Options{ReplicaID: 1}}
	must(tables.Write(&file, int64(file.Len()), state))
	path := tables.path(tables.Dir, 0)
	must(verifyTable(disk, path, state))
	f, err := disk.Open(path)
	must(err)
	intact, err := io.ReadAll(f)
	must(errors.Join(err, f.Close()))

	for at := range intact {
		damaged := slices.Clone(intact)
		damaged[at] ^= 1
		f, err := disk.Create(path, vfs.WriteCategoryUnspecified)
		must(err)
		_, err = f.Write(damaged)
		must(errors.Join(err, f.Close()))
		if verifyTable(disk, path, state) == nil {
			t.Errorf("a flipped bit in byte %d of %d went unnoticed", at, len(intact))
		}
	}
}

package node

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	raftvfs "github.com/lni/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/internal/format/backup"
	"github.com/latchkey-db/latchkey/internal/test/direct"
)

const restoredTables = "/latchkey/restore/tables/"

// The first start reads the backup only if the restore's tables are missing or damaged.
func TestFirstStartUsesRestoredTables(t *testing.T) {
	t.Parallel() // most of the time it waits
	c := &crashable{t: t, node: startNode(t, vfs.NewMem(), raftvfs.NewMem())}
	// Pebble reads a table's first and last block when it ingests the table. The damage must lie between them.
	for i := range 6 {
		_, err := direct.To(c.node.router).Put(t.Context(), &pb.PutRequest{Key: fmt.Append(nil, "large", i), Value: []byte(strings.Repeat(rand.Text(), 160))})
		check(t, err)
	}
	fill(c)
	want, err := c.everything(0)
	check(t, err)
	users, err := c.node.router.ConfirmUsers(t.Context())
	check(t, err)
	file := saved(t, c.node)
	c.stop()

	rewrite := func(name string, change func([]byte) []byte) func(vfs.FS) error {
		return func(disk vfs.FS) error {
			f, err := disk.Open(restoredTables + name)
			check(t, err)
			content, err := io.ReadAll(f)
			check(t, errors.Join(err, f.Close()))
			f, err = disk.Create(restoredTables+name, vfs.WriteCategoryUnspecified)
			check(t, err)
			_, err = f.Write(change(content))
			return errors.Join(err, f.Close())
		}
	}
	zeroed := func(b []byte) []byte { return make([]byte, len(b)) }
	flipped := func(b []byte) []byte {
		b[len(b)/3] ^= 1
		return b
	}
	for name, damage := range map[string]func(vfs.FS) error{
		"intact":                  nil,
		"restored by release 1.1": func(disk vfs.FS) error { return disk.RemoveAll("/latchkey/restore/tables") },
		"missing table":           func(disk vfs.FS) error { return disk.Remove(restoredTables + "restored-0.sst") },
		"truncated table":         rewrite("restored-0.sst", func(b []byte) []byte { return b[:len(b)/2] }),
		"damaged last table":      rewrite("restored-1.sst", zeroed),
		"flipped bit":             rewrite("restored-0.sst", flipped),
		"damaged index":           rewrite("index.json", zeroed),
	} {
		t.Run(name, func(t *testing.T) {
			disk := vfs.NewMem()
			check(t, Restore(parsed(t, "--initial-splits=b,c,d"), disk, copyOf(file), datadir.Restore{}))
			if damage != nil {
				check(t, damage(disk))
			}
			var read atomic.Bool
			watched := errorfs.Wrap(disk, errorfs.InjectorFunc(func(op errorfs.Op) error {
				if op.Kind == errorfs.OpFileRead && op.Path == "/latchkey/restore/backup" {
					read.Store(true)
				}
				return nil
			}))
			c := &crashable{t: t, node: startNode(t, watched, raftvfs.NewMem())}
			c.same(want, users)
			c.stop()
			if _, err := disk.Stat(c.node.storage.dir.SpentBackup()); err == nil {
				t.Error("the backup was not deleted")
			}
			if read.Load() != (damage != nil) {
				t.Errorf("the start read the backup: %v", read.Load())
			}
		})
	}
}

// A restore whose disk fills up at any write reports that, and leaves nothing.
func TestRestoreOnAFullDisk(t *testing.T) {
	var file bytes.Buffer
	check(t, backup.Save(&file, 1, func(b *backup.Writer) error {
		b.Key(&mvccpb.KeyValue{Key: []byte("key"), CreateRevision: 1, ModRevision: 1, Version: 1})
		return nil
	}))
	writes := []errorfs.OpKind{errorfs.OpCreate, errorfs.OpMkdirAll, errorfs.OpFileWrite, errorfs.OpFileSync, errorfs.OpFileSyncData}
	for allowed := 0; ; allowed++ {
		disk, left := vfs.NewMem(), allowed
		check(t, disk.MkdirAll("/latchkey", 0o700))
		full := errorfs.Wrap(disk, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if slices.Contains(writes, op.Kind) {
				if left--; left < 0 {
					return &fs.PathError{Op: fmt.Sprint(op.Kind), Path: op.Path, Err: syscall.ENOSPC}
				}
			}
			return nil
		}))
		err := Restore(parsed(t), full, copyOf(file.Bytes()), datadir.Restore{})
		if left >= 0 {
			check(t, err)
			return
		}
		if names, _ := disk.List("/latchkey"); !errors.Is(err, syscall.ENOSPC) || len(names) > 0 {
			t.Fatalf("after %d writes: %v; left %v", allowed, err, names)
		}
	}
}

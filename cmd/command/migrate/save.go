package migrate

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/latchkey-db/latchkey/backup/etcdsnapshot"
	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/format/backup"
	"github.com/latchkey-db/latchkey/internal/format/queue"
)

var errDirection = errors.New("--to names the kind of cluster that runs at --endpoints; give the old cluster's endpoints and the new cluster's kind")

// contents describes a snapshot.
type contents struct {
	keys, bytes int64
	auth        authState
	// leases has the granted TTLs in seconds, by ID.
	leases map[int64]int64
	// readTime is how long it took to read and check all records.
	readTime time.Duration
}

// save creates the snapshot. The file appears only after it has been verified, at settled or later.
func (m *migration) save(ctx context.Context, settled time.Time) error {
	if err := m.catchUp(ctx); err != nil {
		return err
	}
	if err := m.adoptLeases(ctx); err != nil {
		return err
	}
	return m.fetch(ctx, "snapshot", func(path string, c contents) error {
		if err := m.checkAuth(c); err != nil {
			return err
		}
		if c.keys != m.keys {
			return errChanged
		}
		if m.ToEtcd { // the conversion has updated attached
			if err := m.adoptLeases(ctx); err != nil {
				return err
			}
		}
		m.Progress("waiting for writes that were in flight at the freeze")
		timing.Sleep(ctx, time.Until(settled))
		m.Progress("comparing the snapshot with the old cluster")
		if err := m.verify(ctx); err != nil {
			return err
		}
		return os.Rename(path, m.Path)
	})
}

// catchUp notes the cluster's state at the first member, which then holds that state. Neither etcd's snapshot nor Latchkey's
// is certain to be linearizable. It counts all keys, because a Latchkey node can lag in any one shard.
func (m *migration) catchUp(ctx context.Context) (err error) {
	first := m.members[0]
	m.Progress("counting the keys at " + first.address)
	if m.saved, err = m.read(ctx, first.conn); err != nil {
		return err
	}
	return m.patiently(ctx, first, func(ctx context.Context) error {
		all, err := pb.NewKVClient(first.conn).Range(ctx, &pb.RangeRequest{Key: allKeys, RangeEnd: allKeys, CountOnly: true})
		m.saved.revision, m.keys = all.GetHeader().GetRevision(), all.GetCount()
		return err
	})
}

// fetch downloads, converts and validates a snapshot, which progress reports call name. Its file is deleted after use returns.
func (m *migration) fetch(ctx context.Context, name string, use func(path string, c contents) error) error {
	dir, err := os.MkdirTemp(filepath.Dir(m.Path), filepath.Base(m.Path)+".part-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }() // a leftover does not affect the snapshot
	path, err := m.obtain(ctx, name, dir)
	if err != nil {
		return err
	}
	m.Progress("checking the " + name)
	c, err := inspect(path)
	if err != nil {
		return err
	}
	return use(path, c)
}

// obtain puts a snapshot in etcd's format into dir, and returns its path. It leaves no file open, because Windows could not rename it.
func (m *migration) obtain(ctx context.Context, name, dir string) (string, error) {
	f, err := os.OpenFile(filepath.Join(dir, "received"), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return "", err
	}
	defer func() { _ = f.Close() }() // download syncs it
	var size int64
	if err := m.patiently(ctx, m.members[0], func(ctx context.Context) (err error) {
		size, err = m.download(ctx, name, f)
		return err
	}); err != nil {
		return "", fmt.Errorf("save the %s: %w", name, err)
	}
	if etcdsnapshot.Is(io.NewSectionReader(f, 0, size)) == m.ToEtcd {
		return "", errDirection
	}
	if !m.ToEtcd {
		return f.Name(), nil
	}
	m.Progress("converting the " + name)
	path := filepath.Join(dir, "converted")
	return path, m.convert(path, f, size)
}

// inspect validates a snapshot in etcd's format.
func inspect(path string) (contents, error) {
	began := time.Now()
	snapshot, err := etcdsnapshot.Open(path, false)
	if err != nil {
		return contents{}, err
	}
	summary := snapshot.Summary()
	c := contents{keys: int64(summary.Keys), bytes: summary.Size, leases: snapshot.Leases(), readTime: time.Since(began)}
	c.auth.enabled, c.auth.revision = snapshot.Auth()
	return c, snapshot.Close()
}

// download uses the member that catchUp has read from.
func (m *migration) download(ctx context.Context, name string, f *os.File) (size int64, err error) {
	from := m.members[0]
	m.Progress(fmt.Sprintf("waiting for %s to prepare the %s", from.address, name))
	// clientv3 logs in at any member for each stream, and this one may not know the token yet.
	for retry := true; retry; retry = size == 0 && errors.Is(rpctypes.Error(err), rpctypes.ErrInvalidAuthToken) {
		var stream pb.Maintenance_SnapshotClient
		stream, err = pb.NewMaintenanceClient(from.conn).Snapshot(ctx, &pb.SnapshotRequest{})
		for err == nil {
			var chunk *pb.SnapshotResponse
			if chunk, err = stream.Recv(); err == nil {
				size += int64(len(chunk.Blob))
				m.Progress(fmt.Sprintf("receiving the %s from %s: %d of %d MiB", name, from.address, size>>20, (uint64(size)+chunk.RemainingBytes)>>20))
				_, err = f.Write(chunk.Blob)
			}
		}
	}
	if errors.Is(err, io.EOF) {
		return size, f.Sync()
	}
	return 0, err
}

// convert writes a Latchkey backup as an etcd snapshot.
func (m *migration) convert(path string, from io.ReaderAt, size int64) error {
	m.attached = make(map[int64]bool)
	_, err := backup.Read(io.NewSectionReader(from, 0, size), size, backup.Contents{Key: func(kv *mvccpb.KeyValue) error {
		if kv.Lease == 0 {
			return nil
		}
		if queue.EntryOf(kv).Auxiliary && keys.IsCountdown(kv.Lease) {
			return fmt.Errorf("key %q is a minimum hold of the lock API, which etcd lacks; wait for its end, or force-release the lock", kv.Key)
		}
		if bytes.HasPrefix(kv.Value, []byte(queue.ValuePrefix)) {
			return fmt.Errorf("key %q belongs to the lock API, which etcd lacks; stop its clients and wait for their locks to end", kv.Key)
		}
		m.attached[kv.Lease] = true
		return nil
	}})
	if err != nil {
		return err
	}
	return etcdsnapshot.Export(path, io.NewSectionReader(from, 0, size), size)
}

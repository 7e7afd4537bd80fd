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

	"github.com/latchkey-db/latchkey/internal/backup"
	"github.com/latchkey-db/latchkey/internal/backup/etcdsnapshot"
	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/lock/queue"
)

var errDirection = errors.New("--to names the kind of cluster that runs at --endpoints; give the old cluster's endpoints and the new cluster's kind")

// save creates the snapshot. The file appears only after it has been verified, at settled or later.
func (m *migration) save(ctx context.Context, settled time.Time) (err error) {
	if m.saved, err = m.read(ctx, m.members[0].conn); err != nil {
		return err
	}
	if err := m.adoptLeases(ctx); err != nil {
		return err
	}
	return m.fetch(ctx, func(path string, count int64) error {
		if count != m.saved.keys {
			return errChanged
		}
		if m.ToEtcd { // the conversion has updated attached
			if err := m.adoptLeases(ctx); err != nil {
				return err
			}
		}
		timing.Sleep(ctx, time.Until(settled))
		if err := m.verify(ctx); err != nil {
			return err
		}
		return os.Rename(path, m.Path)
	})
}

// fetch downloads, converts and validates a snapshot. Its file is deleted after use returns.
func (m *migration) fetch(ctx context.Context, use func(path string, count int64) error) error {
	dir, err := os.MkdirTemp(filepath.Dir(m.Path), filepath.Base(m.Path)+".part-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }() // a leftover does not affect the snapshot
	f, err := os.OpenFile(filepath.Join(dir, "received"), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }() // download syncs it
	size, err := m.download(ctx, f)
	if err != nil {
		return fmt.Errorf("save the snapshot: %w", err)
	}
	result := f.Name()
	switch {
	case etcdsnapshot.Is(io.NewSectionReader(f, 0, size)) == m.ToEtcd:
		err = errDirection
	case m.ToEtcd:
		result = filepath.Join(dir, "converted")
		err = m.convert(result, f, size)
	}
	if err != nil {
		return err
	}
	snapshot, err := etcdsnapshot.Open(result, false)
	if err != nil {
		return err
	}
	if err := snapshot.Close(); err != nil {
		return err
	}
	return use(result, int64(snapshot.Summary().Keys))
}

// download uses the member that save has read from, because etcd's snapshot is not linearizable.
func (m *migration) download(ctx context.Context, f *os.File) (size int64, err error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	silence := time.AfterFunc(m.Timeout, func() { cancel(context.DeadlineExceeded) })
	defer silence.Stop()
	// clientv3 logs in at any member for each stream, and this one may not know the token yet.
	for retry := true; retry; retry = size == 0 && errors.Is(rpctypes.Error(err), rpctypes.ErrInvalidAuthToken) {
		var stream pb.Maintenance_SnapshotClient
		stream, err = pb.NewMaintenanceClient(m.members[0].conn).Snapshot(ctx, &pb.SnapshotRequest{})
		for err == nil {
			var chunk *pb.SnapshotResponse
			if chunk, err = stream.Recv(); err == nil {
				silence.Reset(m.Timeout)
				size += int64(len(chunk.Blob))
				_, err = f.Write(chunk.Blob)
			}
		}
	}
	if errors.Is(err, io.EOF) {
		return size, f.Sync()
	}
	return 0, errors.Join(context.Cause(ctx), err)
}

// convert writes a Latchkey backup as an etcd snapshot.
func (m *migration) convert(path string, from io.ReaderAt, size int64) error {
	m.attached = make(map[int64]bool)
	_, err := backup.Read(io.NewSectionReader(from, 0, size), size, backup.Contents{Key: func(kv *mvccpb.KeyValue) error {
		if kv.Lease == 0 {
			return nil
		}
		if queue.EntryOf(kv).Guards && keys.IsCountdown(kv.Lease) {
			return fmt.Errorf("key %q is a minimum hold of the lock API, which etcd lacks; wait for its end, or force-release the lock", kv.Key)
		}
		if bytes.HasPrefix(kv.Value, []byte(queue.Mark)) {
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

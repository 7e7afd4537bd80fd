package restore

import (
	"crypto/sha256"
	"hash"
	"io"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/backup"
	"github.com/latchkey-db/latchkey/internal/format/shardmap"
)

// WriteShare writes the part of a backup that Load needs with the same Splits and Omitted. It returns the SHA-256
// of the whole backup. save writes that backup, and must write the same bytes twice.
func WriteShare(w io.Writer, save func(io.Writer) error, o Options) (sum []byte, err error) {
	whole := &measured{Hash: sha256.New()}
	if err := save(whole); err != nil {
		return nil, err
	}
	shardMap := shardmap.FirstMap(o.Splits)
	held := func(s keys.Span) bool { return !o.Omitted[shardMap.Locate(s.Start, s.End)[0].Shard] }
	err = filter(w, save, whole.size, func(*pb.LeaseGrantRequest) bool { return true }, func(kv *mvccpb.KeyValue) bool {
		if held(keys.Positions(keys.Point(kv.Key))) {
			return true
		}
		// The shard that owns a lease must learn which other shards have its keys.
		kv.Value = nil
		return kv.Lease != 0 && held(keys.LeasePositions(kv.Lease))
	})
	return whole.Sum(nil), err
}

// filter is backup.Filter for the backup that save writes.
func filter(w io.Writer, save func(io.Writer) error, size int64, keepLease func(*pb.LeaseGrantRequest) bool, keep func(*mvccpb.KeyValue) bool) error {
	from, to := io.Pipe()
	var saving sync.WaitGroup
	defer saving.Wait()
	defer func() { _ = from.Close() }()
	saving.Go(func() { to.CloseWithError(save(to)) })

	err := backup.Filter(w, from, size, keepLease, keep)
	if err == nil {
		_, err = io.Copy(io.Discard, from) // save may fail after its last byte
	}
	return err
}

// measured is a hash that counts its input.
type measured struct {
	hash.Hash
	size int64
}

// Write implements io.Writer.
func (m *measured) Write(p []byte) (int, error) {
	m.size += int64(len(p))
	return m.Hash.Write(p)
}

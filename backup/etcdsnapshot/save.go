package etcdsnapshot

import (
	"bytes"
	"io"
	"maps"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/format/backup"
)

// Save writes the snapshot as a backup of Latchkey that holds the same, as clients save one. The
// same snapshot becomes the same bytes.
func (s *Snapshot) Save(w io.Writer) error {
	return backup.Save(w, s.summary.Revision, func(b *backup.Writer) error {
		for _, id := range slices.Sorted(maps.Keys(s.leases)) {
			b.Lease(&pb.LeaseGrantRequest{ID: id, TTL: s.leases[id]})
		}
		b.Auth(s.auth)
		for _, role := range s.roles {
			b.Role(role)
		}
		for _, user := range s.users {
			b.User(user)
		}
		return s.Keys(func(kv *mvccpb.KeyValue) error {
			// A key whose lease is gone stays for ever in etcd. Here it has none.
			if _, ok := s.leases[kv.Lease]; !ok {
				kv.Lease = 0
			}
			b.Key(kv)
			return b.Err()
		})
	})
}

// Keys visits the keys in order. A key may name a lease that the snapshot lacks.
func (s *Snapshot) Keys(visit func(*mvccpb.KeyValue) error) error {
	var record []byte
	return s.eachKey(func(key []byte, offset, size uint64) error {
		record = slices.Grow(record[:0], int(size))[:size]
		if _, err := s.file.ReadAt(record, int64(offset)); err != nil {
			return backup.Unreadable(err)
		}
		kv := &mvccpb.KeyValue{}
		if err := proto.Unmarshal(record, kv); err != nil || !bytes.Equal(kv.Key, key) {
			return damaged("cannot reread key %q: %v", key, err)
		}
		return visit(kv)
	})
}

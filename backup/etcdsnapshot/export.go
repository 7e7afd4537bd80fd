package etcdsnapshot

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"io"
	"os"
	"path/filepath"

	"go.etcd.io/bbolt"
	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/server/v3/lease/leasepb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/format/backup"
)

const (
	// exportBump puts etcd above the revisions that a frozen Latchkey still allocates, as after a change of its oracle.
	// A watch that resumed above etcd's revision would silently miss events.
	exportBump = 1_000_000_000
	// exportRecords and exportBytes bound a transaction, which bbolt keeps in memory.
	exportRecords = 4096
	exportBytes   = 8 << 20
	// exportFill is the share of a page that keys fill. etcd uses the same when it appends them.
	exportFill = 0.9
)

// Export converts a backup of size bytes into a snapshot that etcdutl restores. The file at path must be empty or missing.
// Keys keep their revisions. The store's revision jumps ahead, and all earlier ones are compacted.
// It needs temporary space of about size bytes next to path.
func Export(path string, from io.Reader, size int64) error {
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{NoSync: true, NoGrowSync: true, Timeout: lockTimeout})
	if err != nil {
		return err
	}
	e := &exporter{db: db, keys: sorter{dir: filepath.Dir(path), limit: runBytes}}
	if err := errors.Join(e.copy(from, size), e.keys.close(), db.Close()); err != nil {
		return err
	}
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	sum := sha256.New()
	if _, err = io.Copy(sum, f); err == nil {
		_, err = f.Write(sum.Sum(nil))
	}
	return errors.Join(err, f.Sync(), f.Close())
}

type exported struct{ bucket, key, value []byte }

type exporter struct {
	db *bbolt.DB
	// keys sorts the keys by revision. In any other order, each transaction would read and rewrite pages all over the file.
	keys    sorter
	pending []exported
	bytes   int
}

// copy writes no storage version, so that any release of etcd adopts the database.
func (e *exporter) copy(from io.Reader, size int64) error {
	var sub int64 // distinguishes the keys of one revision
	_, err := backup.Read(from, size, backup.Contents{
		Revision: func(rev int64) error {
			// etcd starts at the compaction revision if that is above all keys.
			compacted := revision{main: rev + exportBump}.key()
			return errors.Join(e.put("meta", []byte("scheduledCompactRev"), compacted), e.put("meta", []byte("finishedCompactRev"), compacted))
		},
		Lease: func(l *pb.LeaseGrantRequest) error {
			return e.message("lease", binary.BigEndian.AppendUint64(nil, uint64(l.ID)), &leasepb.Lease{ID: l.ID, TTL: l.TTL})
		},
		Auth: func(a *pb.AuthStatusResponse) error {
			enabled := []byte{0}
			if a.Enabled {
				enabled[0] = 1
			}
			return errors.Join(e.put("auth", []byte("authEnabled"), enabled), e.put("auth", []byte("authRevision"), binary.BigEndian.AppendUint64(nil, a.AuthRevision)))
		},
		Role: func(r *authpb.Role) error { return e.message("authRoles", r.Name, r) },
		User: func(u *authpb.User) error { return e.message("authUsers", u.Name, u) },
		Key: func(kv *mvccpb.KeyValue) error {
			sub++
			value, err := proto.Marshal(kv)
			if err != nil {
				return err
			}
			return e.keys.add(revision{main: kv.ModRevision, sub: sub}.key(), value)
		},
	})
	if err != nil {
		return err
	}
	if err := e.keys.finish(); err != nil {
		return err
	}
	if err := e.keys.each(func(key, value []byte) error { return e.put(keyBucket, key, value) }); err != nil {
		return err
	}
	return e.flush()
}

func (e *exporter) message(bucket string, key []byte, m proto.Message) error {
	value, err := proto.Marshal(m)
	if err != nil {
		return err
	}
	return e.put(bucket, key, value)
}

func (e *exporter) put(bucket string, key, value []byte) error {
	e.pending = append(e.pending, exported{[]byte(bucket), key, value})
	e.bytes += len(value)
	if e.bytes < exportBytes && len(e.pending) < exportRecords {
		return nil
	}
	return e.flush()
}

func (e *exporter) flush() error {
	return e.db.Update(func(tx *bbolt.Tx) error {
		for _, name := range []string{"key", "meta", "lease", "alarm", "cluster", "members", "members_removed", "auth", "authUsers", "authRoles"} {
			if _, err := tx.CreateBucketIfNotExists([]byte(name)); err != nil {
				return err
			}
		}
		tx.Bucket([]byte(keyBucket)).FillPercent = exportFill
		for _, r := range e.pending {
			if err := tx.Bucket(r.bucket).Put(r.key, r.value); err != nil {
				return err
			}
		}
		e.pending, e.bytes = nil, 0
		return nil
	})
}

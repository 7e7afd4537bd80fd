package etcdsnapshot

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"hash"
	"hash/crc32"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/server/v3/lease/leasepb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/format/backup"
)

const (
	// maxRevision leaves room for future revisions.
	maxRevision = 1 << 62
	// maxTTL is the longest time to live of a lease in etcd, in seconds.
	maxTTL = 9_000_000_000
	// newestMajor and newestMinor are of the newest etcd whose database is known.
	newestMajor, newestMinor = 3, 7
)

// contents is what a snapshot holds. For keys, it has only the locations of their records.
type contents struct {
	summary backup.Summary
	// keys has the offset and size of each key's latest record, or an empty value if the key was deleted.
	keys   sorter
	leases map[int64]int64 // the time to live, by id
	auth   *pb.AuthStatusResponse
	roles  []*authpb.Role
	users  []*authpb.User
}

const (
	keyBucket  = "key"
	metaBucket = "meta"
)

// read has the decoders of the buckets other than keyBucket. The remaining buckets are only hashed.
var read = map[string]func(c *contents, k, v []byte) error{
	metaBucket:  (*contents).meta,
	"lease":     (*contents).lease,
	"auth":      (*contents).setting,
	"authUsers": (*contents).user,
	"authRoles": (*contents).role,
}

// scan is the visitor that fills contents.
type scan struct {
	*contents

	sum hash.Hash32
	// current is the name of the bucket that is being read.
	current          string
	hasKeys, hasMeta bool
	// versionErr takes precedence over err, the first error of a record: a newer version may have other records.
	versionErr, err error
}

func (s *scan) bucket(name []byte) {
	_, _ = s.sum.Write(name) // never fails, as below
	s.current = string(name)
	s.hasKeys, s.hasMeta = s.hasKeys || s.current == keyBucket, s.hasMeta || s.current == metaBucket
}

func (s *scan) record(k, v []byte, offset uint64) {
	_, _ = s.sum.Write(k)
	_, _ = s.sum.Write(v)
	switch {
	case s.current == metaBucket && string(k) == "storageVersion":
		s.versionErr = s.version(v)
	case s.err != nil:
	case s.current == keyBucket:
		s.err = s.key(k, v, offset)
	case read[s.current] != nil:
		s.err = read[s.current](s.contents, k, v)
	}
}

// load reads all records. The summary's hash is that of etcdutl.
func (c *contents) load(from *pages) error {
	c.keys.limit, c.leases, c.auth = runBytes, make(map[int64]int64), &pb.AuthStatusResponse{AuthRevision: 1}
	c.summary = backup.Summary{Version: "etcd", Revision: 1, Size: int64(from.meta.end * from.size)} // an etcd begins at revision 1
	s := &scan{contents: c, sum: crc32.New(crc32.MakeTable(crc32.Castagnoli))}
	if err := from.walk(s); err != nil {
		return err
	}
	if !s.hasKeys || !s.hasMeta {
		return fmt.Errorf("%w: it is a bbolt database without etcd's buckets", backup.ErrForeign)
	}
	if err := cmp.Or(s.versionErr, s.err); err != nil {
		return err
	}
	c.summary.Hash = s.sum.Sum32()
	c.summary.Leases, c.summary.Users, c.summary.Roles = len(c.leases), len(c.users), len(c.roles)
	if err := c.keys.finish(); err != nil {
		return err
	}
	return c.eachKey(func([]byte, uint64, uint64) error {
		c.summary.Keys++
		return nil
	})
}

// eachKey visits the existing keys in order, with the offset and size of their latest records.
func (c *contents) eachKey(visit func(key []byte, offset, size uint64) error) error {
	return c.keys.each(func(key, at []byte) error {
		if len(at) == 0 {
			return nil
		}
		return visit(key, binary.BigEndian.Uint64(at), binary.BigEndian.Uint64(at[8:]))
	})
}

func damaged(format string, args ...any) error {
	return fmt.Errorf("%w: %s", backup.ErrDamaged, fmt.Sprintf(format, args...))
}

// revision identifies a change: the store's revision, and the change's index within it.
type revision struct{ main, sub int64 }

const (
	revisionBytes = 17
	tombstone     = 't' // follows the revision at which a key was deleted
)

// key returns the key of the revision's record in the key bucket.
func (r revision) key() []byte {
	b := append(binary.BigEndian.AppendUint64(nil, uint64(r.main)), '_')
	return binary.BigEndian.AppendUint64(b, uint64(r.sub))
}

// parseRevision reads a revision, and reports whether a key was deleted there.
func parseRevision(b []byte) (r revision, deleted bool, err error) {
	if len(b) == revisionBytes+1 && b[revisionBytes] == tombstone {
		b, deleted = b[:revisionBytes], true
	}
	if len(b) != revisionBytes || b[8] != '_' {
		return r, false, damaged("invalid revision %x", b)
	}
	r = revision{main: int64(binary.BigEndian.Uint64(b)), sub: int64(binary.BigEndian.Uint64(b[9:]))}
	if r.main < 0 || r.main > maxRevision || r.sub < 0 {
		return r, false, damaged("invalid revision %x", b)
	}
	return r, deleted, nil
}

// key records a change of a key. Changes arrive in revision order.
func (c *contents) key(k, v []byte, offset uint64) error {
	r, deleted, err := parseRevision(k)
	if err != nil {
		return err
	}
	var kv mvccpb.KeyValue
	if err := proto.Unmarshal(v, &kv); err != nil {
		return damaged("the record of revision %d: %v", r.main, err)
	}
	c.summary.Revision = max(c.summary.Revision, r.main)
	switch {
	case len(v) == 0 && !deleted:
		// etcdutl snapshot restore --bump-revision writes an empty record to hold the revision.
	case len(kv.Key) == 0:
		return damaged("the record of revision %d has no key", r.main)
	case deleted:
		return c.keys.add(kv.Key, nil)
	case kv.ModRevision != r.main || kv.CreateRevision < 1 || kv.CreateRevision > r.main || kv.Version < 1:
		return damaged("key %q of revision %d was created at %d, changed at %d and has version %d", kv.Key, r.main, kv.CreateRevision, kv.ModRevision, kv.Version)
	default:
		return c.keys.add(kv.Key, binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, offset), uint64(len(v))))
	}
	return nil
}

func (c *contents) lease(k, v []byte) error {
	var l leasepb.Lease
	if err := proto.Unmarshal(v, &l); err != nil {
		return damaged("a lease: %v", err)
	}
	if l.ID == 0 || !bytes.Equal(k, binary.BigEndian.AppendUint64(nil, uint64(l.ID))) || l.TTL < 1 || l.TTL > maxTTL {
		return damaged("lease %x with TTL %d s is stored under key %x", l.ID, l.TTL, k)
	}
	c.leases[l.ID] = l.TTL
	return nil
}

func (c *contents) setting(k, v []byte) error {
	switch string(k) {
	case "authEnabled":
		if len(v) != 1 || v[0] > 1 {
			return damaged("invalid auth-enabled flag %x", v)
		}
		c.auth.Enabled = v[0] == 1
	case "authRevision":
		if len(v) != 8 {
			return damaged("invalid auth revision %x", v)
		}
		c.auth.AuthRevision = max(binary.BigEndian.Uint64(v), 1)
	}
	return nil
}

func (c *contents) user(k, v []byte) error {
	u := &authpb.User{}
	if err := proto.Unmarshal(v, u); err != nil || !bytes.Equal(k, u.Name) {
		return damaged("user %q: %q, %v", k, u.Name, err)
	}
	c.users = append(c.users, u)
	return nil
}

func (c *contents) role(k, v []byte) error {
	r := &authpb.Role{}
	if err := proto.Unmarshal(v, r); err != nil || !bytes.Equal(k, r.Name) {
		return damaged("role %q: %q, %v", k, r.Name, err)
	}
	c.roles = append(c.roles, r)
	return nil
}

// meta records compactions, because a compaction may have removed every change of its revision.
func (c *contents) meta(k, v []byte) error {
	if name := string(k); name != "scheduledCompactRev" && name != "finishedCompactRev" {
		return nil
	}
	r, _, err := parseRevision(v)
	c.summary.Revision = max(c.summary.Revision, r.main)
	return err
}

// version reads the version of the database, which etcd writes since 3.6.
func (c *contents) version(v []byte) error {
	var major, minor int
	if _, err := fmt.Sscanf(string(v), "%d.%d.", &major, &minor); err != nil {
		return damaged("invalid storage version %q", v)
	}
	if major > newestMajor || major == newestMajor && minor > newestMinor {
		return fmt.Errorf("%w: the snapshot is from etcd %s, and the latest supported version is %d.%d; copy the keys from the running etcd with etcdctl make-mirror instead",
			backup.ErrVersion, v, newestMajor, newestMinor)
	}
	c.summary.Version = "etcd " + string(v)
	return nil
}

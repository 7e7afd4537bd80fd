package backup

import (
	"bufio"
	"encoding/binary"
	"encoding/json"
	"errors"
	"hash"
	"hash/crc32"
	"io"
	"slices"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/format/quota"
)

// Writer writes a backup, without the padding and the SHA-256. It keeps the first error.
type Writer struct {
	to  io.Writer
	sum hash.Hash32
	out *bufio.Writer
	buf []byte
	err error
}

// NewWriter begins a backup of a revision, with the tenant quotas as its first records.
func NewWriter(w io.Writer, rev int64, quotas ...quota.Quota) *Writer {
	sum := crc32.New(castagnoli)
	b := &Writer{to: w, sum: sum, out: bufio.NewWriterSize(io.MultiWriter(w, sum), 256<<10)}
	version := Version
	if slices.ContainsFunc(quotas, func(q quota.Quota) bool { return q.LongWaitMs != 0 }) {
		version = LongWaitVersion
	}
	b.bytes(magic(version))
	b.bytes(binary.AppendUvarint(nil, uint64(rev)))
	for _, q := range quotas {
		body, err := json.Marshal(q)
		b.err = errors.Join(b.err, err)
		b.record(letterQuota, body)
	}
	return b
}

// Bump writes the minimum by which a restore must raise the revision above the backup's. The restore also compacts
// everything below, because the backup may lack later changes. This record comes first.
func (b *Writer) Bump(revisions int64) {
	b.record(letterBump, binary.AppendUvarint(nil, uint64(revisions)))
}

// ClusterVersion writes the version of the cluster that the backup is from.
func (b *Writer) ClusterVersion(v uint32) {
	b.record(letterVersion, binary.AppendUvarint(nil, uint64(v)))
}

// Layout writes the split keys and placement settings.
func (b *Writer) Layout(l Layout) {
	body, err := json.Marshal(l)
	b.err = errors.Join(b.err, err)
	b.record(letterLayout, body)
}

// Lease writes a lease. It comes before the first key that has it.
func (b *Writer) Lease(l *pb.LeaseGrantRequest) { b.message(letterLease, l) }

// Auth writes whether authentication is enabled, and the auth revision.
func (b *Writer) Auth(s *pb.AuthStatusResponse) { b.message(letterAuth, s) }

// Role writes a role.
func (b *Writer) Role(r *authpb.Role) { b.message(letterRole, r) }

// User writes a user, with the hash of the password.
func (b *Writer) User(u *authpb.User) { b.message(letterUser, u) }

// Users writes the auth status, roles and users, as auth.State.Messages returns them.
func (b *Writer) Users(s *pb.AuthStatusResponse, roles []*authpb.Role, users []*authpb.User) {
	b.Auth(s)
	for _, r := range roles {
		b.Role(r)
	}
	for _, u := range users {
		b.User(u)
	}
}

// Key writes a key. Keys come in rising order.
func (b *Writer) Key(kv *mvccpb.KeyValue) { b.message(letterKey, kv) }

// Measures reports whether the backup is only being measured, in the first pass of Stream. MeasureKey can then replace Key.
func (b *Writer) Measures() bool {
	_, ok := b.to.(measurer)
	return ok
}

// MeasureKey writes as many meaningless bytes as Key would write for kv with a value of the given length. kv has no value.
func (b *Writer) MeasureKey(kv *mvccpb.KeyValue, valueBytes int) {
	const valueField = 5
	size := proto.Size(kv)
	if valueBytes > 0 {
		size += protowire.SizeTag(valueField) + protowire.SizeBytes(valueBytes)
	}
	b.buf = slices.Grow(b.buf[:0], size)
	b.record(letterKey, b.buf[:size])
}

// Err returns the first error so far.
func (b *Writer) Err() error { return b.err }

// Close writes the end, and returns the first error.
func (b *Writer) Close() error {
	if err := errors.Join(b.err, b.out.Flush()); err != nil {
		return err
	}
	_, err := b.to.Write(append([]byte{letterEnd, crc32.Size}, binary.BigEndian.AppendUint32(nil, b.sum.Sum32())...))
	return err
}

func (b *Writer) bytes(p []byte) {
	if b.err == nil {
		_, b.err = b.out.Write(p)
	}
}

func (b *Writer) message(letter byte, m proto.Message) {
	body, err := proto.MarshalOptions{Deterministic: true}.MarshalAppend(b.buf[:0], m)
	if err != nil {
		b.err = errors.Join(b.err, err)
		return
	}
	b.buf = body
	b.record(letter, body)
}

func (b *Writer) record(letter byte, body []byte) {
	b.bytes(binary.AppendUvarint(append(b.out.AvailableBuffer(), letter), uint64(len(body))))
	b.bytes(body)
}

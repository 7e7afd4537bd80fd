package backup

import (
	"bufio"
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"hash/crc32"
	"io"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/format/quota"
)

// Contents has the callbacks that receive a backup's records, in order. Nil callbacks are skipped. An error stops the
// read. A backup is not known to be intact until Read has returned.
type Contents struct {
	// Revision comes first.
	Revision func(rev int64) error
	Quota    func(quota.Quota)
	Lease    func(*pb.LeaseGrantRequest) error
	Auth     func(*pb.AuthStatusResponse) error
	Role     func(*authpb.Role) error
	User     func(*authpb.User) error
	Key      func(*mvccpb.KeyValue) error
}

// Summary says what a backup holds.
type Summary struct {
	// Version is that of the format.
	Version string
	// Hash is the CRC-32C of the end record.
	Hash     uint32
	Revision int64
	// Bump is the minimum by which a restore must raise the revision above Revision. It is 0 unless the backup was
	// recovered from data directories.
	Bump int64
	// ClusterVersion is that of the cluster that the backup is from. It is 0 if a release before version 11 wrote it.
	ClusterVersion uint64
	// Keys, Leases, Users and Roles count the records.
	Keys, Leases, Users, Roles int
	// NoAuth says that the backup has no auth record: the first release wrote none, nor users or roles.
	NoAuth bool
	// Layout is nil if the backup does not record it.
	Layout *Layout
	// Partial says that Filter wrote the backup.
	Partial bool
	// Size is that of the file in bytes.
	Size int64
}

// Read reads a file as etcdctl has saved it, of size bytes, and checks all of it.
// If r fails or ends before size bytes, the error matches ErrUnreadable.
func Read(r io.Reader, size int64, c Contents) (Summary, error) {
	in := &input{from: r, left: size}
	summary, err := parse(in, size, c)
	return summary, cmp.Or(in.err, err)
}

func parse(r io.Reader, size int64, c Contents) (Summary, error) {
	whole := sha256.New()
	in := &reader{
		in: bufio.NewReaderSize(io.TeeReader(io.LimitReader(r, size-sha256.Size), whole), 256<<10), left: size - sha256.Size,
		sum: crc32.New(castagnoli), summary: Summary{Version: Version, Size: size, NoAuth: true}, to: c,
	}
	if err := in.head(); err != nil {
		return in.summary, err
	}
	// The rest is read by length, so a wrong length could merely look like truncation.
	if size%Align != sha256.Size {
		return in.summary, fmt.Errorf("%w: its size of %d bytes is not a multiple of %d plus %d", ErrCut, size, Align, sha256.Size)
	}
	for end := false; !end; {
		var err error
		if end, err = in.record(); err != nil {
			return in.summary, err
		}
	}
	padding, err := io.ReadAll(io.LimitReader(in.in, Align))
	if err != nil {
		return in.summary, err
	}
	if len(padding) >= Align || len(bytes.Trim(padding, "\x00")) > 0 {
		return in.summary, fmt.Errorf("%w: unexpected data after the end record", ErrDamaged)
	}
	var sum [sha256.Size]byte
	if _, err := io.ReadFull(r, sum[:]); err != nil {
		return in.summary, ended(err)
	}
	if !bytes.Equal(sum[:], whole.Sum(nil)) {
		return in.summary, fmt.Errorf("%w: SHA-256 mismatch", ErrDamaged)
	}
	return in.summary, nil
}

// reader reads all but the SHA-256.
type reader struct {
	in *bufio.Reader
	// left is how many bytes are not read.
	left    int64
	sum     hash.Hash32
	buf     []byte
	summary Summary
	to      Contents
}

// head reads the header that precedes the records.
func (r *reader) head() error {
	first, err := r.in.Peek(len(magic(Version)))
	if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, bufio.ErrBufferFull) {
		return err
	}
	switch {
	case bytes.Equal(first, magic(Version)):
	case bytes.Equal(first, magic(FirstVersion)):
		r.summary.Version = FirstVersion
	case bytes.Equal(first, magic(LongWaitVersion)):
		r.summary.Version = LongWaitVersion
	case bytes.HasPrefix(first, []byte(magicName)):
		return ErrVersion
	default:
		return ErrForeign
	}
	if _, err := r.extend(nil, len(first)); err != nil {
		return err
	}
	rev, err := binary.ReadUvarint(r)
	if err != nil {
		return ended(err)
	}
	r.summary.Revision = int64(rev)
	if r.summary.Revision < 0 {
		return fmt.Errorf("%w: invalid revision %d", ErrDamaged, rev)
	}
	if r.to.Revision != nil {
		return r.to.Revision(r.summary.Revision)
	}
	return nil
}

// record reads one record and reports whether it was the end.
func (r *reader) record() (end bool, err error) {
	sum := r.sum.Sum32()
	letter, err := r.ReadByte()
	if err != nil {
		return false, ended(err)
	}
	size, err := binary.ReadUvarint(r)
	if err != nil {
		return false, ended(err)
	}
	body, err := r.body(letter, size)
	if err != nil {
		return false, err
	}
	if letter == letterEnd {
		if len(body) != crc32.Size || binary.BigEndian.Uint32(body) != sum {
			return false, fmt.Errorf("%w: checksum mismatch", ErrDamaged)
		}
		r.summary.Hash = sum
		return true, nil
	}
	return false, r.take(letter, body)
}

// take handles any record but the end.
func (r *reader) take(letter byte, body []byte) (err error) {
	switch letter {
	case letterBump:
		bump, n := binary.Uvarint(body)
		r.summary.Bump = int64(bump)
		if n != len(body) || r.summary.Bump <= 0 {
			return fmt.Errorf("%w: invalid revision bump %d", ErrDamaged, bump)
		}
		return nil
	case letterVersion:
		var n int
		r.summary.ClusterVersion, n = binary.Uvarint(body)
		if n <= 0 || n != len(body) {
			return fmt.Errorf("%w: invalid cluster version", ErrDamaged)
		}
		return nil
	case letterLayout:
		r.summary.Layout, err = decodeLayout(body)
		return err
	case letterPartial:
		r.summary.Partial = true
	case letterQuota:
		return r.quota(body)
	case letterLease:
		r.summary.Leases++
		return hand(body, &pb.LeaseGrantRequest{}, r.to.Lease)
	case letterAuth:
		r.summary.NoAuth = false
		return hand(body, &pb.AuthStatusResponse{}, r.to.Auth)
	case letterRole:
		r.summary.Roles++
		return hand(body, &authpb.Role{}, r.to.Role)
	case letterUser:
		r.summary.Users++
		return hand(body, &authpb.User{}, r.to.User)
	case letterKey:
		r.summary.Keys++
		return hand(body, &mvccpb.KeyValue{}, r.to.Key)
	case 0:
		// A zero starts the padding, which belongs after the end record.
		return fmt.Errorf("%w: found zeros instead of a record", ErrDamaged)
	}
	return nil
}

func (r *reader) quota(body []byte) error {
	var q quota.Quota
	if err := json.Unmarshal(body, &q); err != nil || q.Validate() != nil {
		return fmt.Errorf("%w: invalid quota", ErrDamaged)
	}
	if r.to.Quota != nil {
		r.to.Quota(q)
	}
	return nil
}

// hand decodes a message and passes it to its callback, if there is one.
func hand[Message proto.Message](body []byte, m Message, to func(Message) error) error {
	if err := proto.Unmarshal(body, m); err != nil {
		return fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	if to == nil {
		return nil
	}
	return to(m)
}

// ReadByte reads one byte.
func (r *reader) ReadByte() (byte, error) {
	b, err := r.in.ReadByte()
	if err == nil {
		r.left--
		_, err = r.sum.Write([]byte{b})
	}
	return b, err
}

// ended classifies an early end or an overlong varint. Read overrides the result if the input has failed.
func ended(err error) error {
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return fmt.Errorf("%w: it has no end record", ErrCut)
	}
	return fmt.Errorf("%w: %w", ErrDamaged, err)
}

// Copy is Read that also writes the backup to w.
func Copy(w io.Writer, r io.Reader, size int64, c Contents) (Summary, error) {
	// The buffer keeps a write error that io.ReadFull would drop.
	out := bufio.NewWriter(w)
	summary, err := Read(io.TeeReader(r, out), size, c)
	if failed := out.Flush(); failed != nil {
		return summary, failed
	}
	return summary, err
}

package raft

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"hash/crc32"
	"io"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
	sm "github.com/lni/dragonboat/v4/statemachine"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// A replica's snapshot is the magic, then its Pebble records in key order, each
// as the length of the key without the replica's prefix plus one, the key, the
// length of the value and the value (lengths as unsigned varints), then a zero
// and the CRC-32C of all that came before, big-endian.
const snapshotMagic = "latchkey replica 1\n"

// Cancellation is checked every snapshotStopEvery records. maxSnapshotRecord bounds a key or value that is read.
const (
	snapshotStopEvery = 1024
	maxSnapshotRecord = 256 << 20
)

var (
	errBadSnapshot = errors.New("malformed snapshot")
	castagnoli     = crc32.MakeTable(crc32.Castagnoli)
)

// writeSnapshot writes all records below prefix.
func writeSnapshot(snap *pebble.Snapshot, prefix []byte, w io.Writer, stop <-chan struct{}) error {
	sum := crc32.New(castagnoli)
	out := bufio.NewWriterSize(io.MultiWriter(w, sum), 256<<10)
	if _, err := out.WriteString(snapshotMagic); err != nil {
		return err
	}
	if err := writeRecords(snap, prefix, out, stop); err != nil {
		return err
	}
	if err := out.WriteByte(0); err != nil {
		return err
	}
	if err := out.Flush(); err != nil {
		return err
	}
	_, err := w.Write(binary.BigEndian.AppendUint32(nil, sum.Sum32()))
	return err
}

func writeRecords(snap *pebble.Snapshot, prefix []byte, out *bufio.Writer, stop <-chan struct{}) (err error) {
	it, err := snap.NewIter(&pebble.IterOptions{LowerBound: prefix, UpperBound: keys.PrefixEnd(prefix)})
	if err != nil {
		return fmt.Errorf("read state: %w", err)
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	var buf []byte
	n := 0
	for it.First(); it.Valid(); it.Next() {
		n++
		if n%snapshotStopEvery == 0 && stopped(stop) {
			return sm.ErrSnapshotStopped
		}
		key := it.Key()[len(prefix):]
		value, err := it.ValueAndErr()
		if err != nil {
			return fmt.Errorf("read state: %w", err)
		}
		buf = binary.AppendUvarint(buf[:0], uint64(len(key))+1)
		buf = append(buf, key...)
		buf = binary.AppendUvarint(buf, uint64(len(value)))
		buf = append(buf, value...)
		if _, err := out.Write(buf); err != nil {
			return err
		}
	}
	return it.Error()
}

// readSnapshot atomically replaces everything below prefix by the snapshot in r. It writes the records to a table,
// which Pebble ingests while it excises the old keys.
func readSnapshot(db *pebble.DB, fs vfs.FS, dir string, prefix []byte, r io.Reader, stop <-chan struct{}) error {
	if err := fs.MkdirAll(dir, 0o755); err != nil {
		return fmt.Errorf("create snapshot directory: %w", err)
	}
	path := fs.PathJoin(dir, fmt.Sprintf("snapshot-%x.sst", prefix))
	if err := unpackSnapshot(db, fs, path, prefix, r, stop); err != nil {
		return errors.Join(err, fs.Remove(path))
	}
	return ingest(db, prefix, []string{path})
}

func unpackSnapshot(db *pebble.DB, fs vfs.FS, path string, prefix []byte, r io.Reader, stop <-chan struct{}) (err error) {
	f, err := fs.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return fmt.Errorf("create snapshot file: %w", err)
	}
	w := sstable.NewWriter(objstorageprovider.NewFileWritable(f), sstable.WriterOptions{
		TableFormat: db.TableFormat(),
	})
	if err := copyRecords(w, prefix, r, stop); err != nil {
		return errors.Join(err, w.Close())
	}
	if err := w.Close(); err != nil {
		return fmt.Errorf("close snapshot file: %w", err)
	}
	return nil
}

// checkedReader feeds what is read into a checksum.
type checkedReader struct {
	*bufio.Reader
	sum hash.Hash32
}

// ReadByte reads one byte.
func (c checkedReader) ReadByte() (byte, error) {
	b, err := c.Reader.ReadByte()
	if err == nil {
		_, err = c.sum.Write([]byte{b})
	}
	return b, err
}

// appendNext appends the next n bytes to p. It allocates as they arrive, because n may be damaged.
func (c checkedReader) appendNext(p []byte, n int) ([]byte, error) {
	for n > 0 {
		part := min(n, c.Size())
		p = slices.Grow(p, part)[:len(p)+part]
		read := p[len(p)-part:]
		if _, err := io.ReadFull(c.Reader, read); err != nil {
			return nil, fmt.Errorf("%w: %w", errBadSnapshot, err)
		}
		_, _ = c.sum.Write(read) // never fails
		n -= part
	}
	return p, nil
}

// recordWriter takes records in key order.
type recordWriter interface {
	Set(key, value []byte) error
}

func copyRecords(w recordWriter, prefix []byte, r io.Reader, stop <-chan struct{}) error {
	in := checkedReader{bufio.NewReaderSize(r, 256<<10), crc32.New(castagnoli)}
	magic, err := in.appendNext(nil, len(snapshotMagic))
	if err != nil {
		return err
	}
	if !bytes.Equal(magic, []byte(snapshotMagic)) {
		return fmt.Errorf("%w: it begins with %q", errBadSnapshot, magic)
	}
	key := append([]byte(nil), prefix...)
	for n := 1; ; n++ {
		if n%snapshotStopEvery == 0 && stopped(stop) {
			return sm.ErrSnapshotStopped
		}
		keyLen, err := binary.ReadUvarint(in)
		if err != nil || keyLen > maxSnapshotRecord {
			return fmt.Errorf("%w: key length", errBadSnapshot)
		}
		if keyLen == 0 {
			break
		}
		if key, err = in.appendNext(key[:len(prefix)], int(keyLen-1)); err != nil {
			return err
		}
		valueLen, err := binary.ReadUvarint(in)
		if err != nil || valueLen > maxSnapshotRecord {
			return fmt.Errorf("%w: value length", errBadSnapshot)
		}
		value, err := in.appendNext(nil, int(valueLen))
		if err != nil {
			return err
		}
		if err := w.Set(key, value); err != nil {
			return fmt.Errorf("write snapshot file: %w", err)
		}
	}
	want := in.sum.Sum32()
	var tail [4]byte
	if _, err := io.ReadFull(in.Reader, tail[:]); err != nil {
		return fmt.Errorf("%w: %w", errBadSnapshot, err)
	}
	if got := binary.BigEndian.Uint32(tail[:]); got != want {
		return fmt.Errorf("%w: checksum %08x, %08x expected", errBadSnapshot, got, want)
	}
	return nil
}

func stopped(stop <-chan struct{}) bool {
	select {
	case <-stop:
		return true
	default:
		return false
	}
}

package raft

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/latchkey-db/latchkey/internal/base/fsync"
	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// A receipt stands in for a received snapshot whose records are in staged tables. Its format is receiptMagic, the snapshot's index
// (8 bytes), and each table's size (8) and CRC-32C (4), all big-endian. Dragonboat's block checksum covers it. receiptMagic has the
// length of snapshotMagic, so a release that predates receipts reads the whole magic and rejects the file.
const (
	receiptName  = "latchkey receipt "
	receiptMagic = receiptName + "1\n"
	receiptEntry = 12
)

type receipt struct {
	index  uint64
	tables []stagedTable
}

type stagedTable struct {
	size uint64
	sum  uint32
}

func (c receipt) encode() []byte {
	b := binary.BigEndian.AppendUint64([]byte(receiptMagic), c.index)
	for _, t := range c.tables {
		b = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint64(b, t.size), t.sum)
	}
	return b
}

func isReceipt(b []byte) bool { return bytes.HasPrefix(b, []byte(receiptName)) }

func decodeReceipt(b []byte) (receipt, error) {
	b, known := bytes.CutPrefix(b, []byte(receiptMagic))
	if !known {
		return receipt{}, fmt.Errorf("receipt of a snapshot: %w", keys.ErrNewer)
	}
	if len(b)%receiptEntry != 8 {
		return receipt{}, fmt.Errorf("%w: a receipt of %d bytes", errBadSnapshot, len(b))
	}
	c := receipt{index: binary.BigEndian.Uint64(b)}
	for b = b[8:]; len(b) > 0; b = b[receiptEntry:] {
		c.tables = append(c.tables, stagedTable{binary.BigEndian.Uint64(b), binary.BigEndian.Uint32(b[8:])})
	}
	return c, nil
}

// staging is where the tables of one replica's received snapshots wait to be loaded.
type staging struct {
	fs  vfs.FS
	dir string
	member
}

func (h *Host) staging(shardID, replicaID uint64) staging {
	dir := h.cfg.StateDir
	if dir == "" {
		dir = h.cfg.TempDir
	}
	return staging{h.cfg.StateFS, dir, member{shardID, replicaID}}
}

// stem returns the file name prefix of all the replica's tables, and stemOf that of one snapshot's tables.
func (s staging) stem() string { return fmt.Sprintf("received-%d-%d-", s.shardID, s.replicaID) }

func (s staging) stemOf(index uint64) string { return fmt.Sprintf("%s%d-", s.stem(), index) }

func (s staging) path(index uint64, n int) string {
	return s.fs.PathJoin(s.dir, fmt.Sprintf("%s%d.sst", s.stemOf(index), n))
}

// write creates and fsyncs a staged table's file. The directory entry is durable only after syncNames.
func (s staging) write(index uint64, n int, table []byte) error {
	if err := s.fs.MkdirAll(s.dir, 0o700); err != nil {
		return err
	}
	f, err := s.fs.Create(s.path(index, n), vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	if _, err = f.Write(table); err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// syncNames fsyncs the directory of the staged tables.
func (s staging) syncNames() error {
	return fsync.Dir(s.fs, s.dir)
}

// remove deletes the tables of one snapshot.
func (s staging) remove(index uint64) error {
	return s.removeIf(func(name string) bool { return strings.HasPrefix(name, s.stemOf(index)) })
}

// removeExcept deletes the tables of all snapshots but one. No snapshot has index 0.
func (s staging) removeExcept(index uint64) error {
	return s.removeIf(func(name string) bool {
		return strings.HasPrefix(name, s.stem()) && !strings.HasPrefix(name, s.stemOf(index))
	})
}

func (s staging) removeIf(match func(name string) bool) error {
	names, err := s.fs.List(s.dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, name := range names {
		if !match(name) {
			continue
		}
		if failed := s.fs.Remove(s.fs.PathJoin(s.dir, name)); !errors.Is(failed, fs.ErrNotExist) {
			err = errors.Join(err, failed)
		}
	}
	return err
}

// verify refuses a receipt unless all its tables are intact.
func (s staging) verify(c receipt) error {
	for n, want := range c.tables {
		path := s.path(c.index, n)
		if err := s.verifyTable(path, want); err != nil {
			return unreadable(path, err)
		}
	}
	return nil
}

var errDamagedTable = errors.New("the table is damaged")

func (s staging) verifyTable(path string, want stagedTable) error {
	f, err := s.fs.Open(path)
	if err != nil {
		return err
	}
	sum := crc32.New(castagnoli)
	size, err := io.Copy(sum, f)
	if err == nil && want != (stagedTable{uint64(size), sum.Sum32()}) {
		err = errDamagedTable
	}
	return errors.Join(err, f.Close())
}

// loadSnapshot atomically replaces the replica's state by a receipt's tables, or by a complete
// stream that an earlier release stored.
func (r *Replica) loadSnapshot(db *pebble.DB, from io.Reader, stop <-chan struct{}) error {
	files, in := r.intake.files, bufio.NewReader(from)
	if name, _ := in.Peek(len(receiptName)); !isReceipt(name) { // if Peek fails, readSnapshot reports the error
		return readSnapshot(db, files.fs, r.host.cfg.TempDir, r.prefix, in, stop)
	}
	b, err := io.ReadAll(in)
	if err != nil {
		return fmt.Errorf("read receipt: %w", err)
	}
	c, err := decodeReceipt(b)
	if err != nil {
		return err
	}
	paths := make([]string, len(c.tables))
	for n := range paths {
		paths[n] = files.path(c.index, n)
	}
	return ingest(db, r.prefix, paths)
}

// ingest replaces everything below prefix by tables in one manifest update. Pebble then removes the paths.
func ingest(db *pebble.DB, prefix []byte, paths []string) error {
	span := pebble.KeyRange{Start: prefix, End: keys.PrefixEnd(prefix)}
	if _, err := db.IngestAndExcise(context.Background(), paths, nil, nil, span); err != nil {
		return fmt.Errorf("ingest snapshot: %w", err)
	}
	return nil
}

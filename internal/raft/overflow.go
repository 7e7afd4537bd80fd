package raft

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// MaxBatchBytes is the Pebble batch size at which a Run diverts further records to its overflow. A small
// command can reach it by changing many keys. It is larger than the entries that dragonboat applies at once.
const MaxBatchBytes = 96 << 20

// overflowTableBytes is the uncompressed size of each SSTable written for a run that overflows its Pebble batch.
const overflowTableBytes = 64 << 20

// ingest commits a batch and its overflow atomically, by ingesting them as SSTables. The tables cannot become durable before
// the replica's earlier batches: all contain the progress key, and Pebble flushes overlapping memtables before it ingests.
func (s *stateMachine) ingest(b *pebble.Batch, overflow iter.Seq2[[]byte, []byte]) error {
	batched, err := sortedRecords(b)
	if err != nil {
		return err
	}
	fs, dir := s.r.host.cfg.StateFS, s.r.host.cfg.TempDir
	if err := fs.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	tables := overflowTables{fs: fs, stem: fs.PathJoin(dir, fmt.Sprintf("overflow-%x", s.r.prefix)), format: s.db.TableFormat()}
	err = tables.merge(batched, overflow)
	if err = errors.Join(err, tables.closeTable()); err == nil {
		err = s.db.Ingest(context.Background(), tables.paths) // on success, Pebble removes the source files
	}
	if err != nil {
		for _, path := range tables.paths {
			_ = fs.Remove(path) // best effort: the node is about to stop, and empties TempDir at its next start
		}
	}
	return err
}

// record is a change of one Pebble key.
type record struct {
	key, value []byte
	deleted    bool
}

// sortedRecords returns the last change of each key of a batch, in key order.
func sortedRecords(b *pebble.Batch) ([]record, error) {
	var records []record
	for r := b.Reader(); ; {
		kind, key, value, ok, err := r.Next()
		if err != nil {
			return nil, err
		}
		if !ok {
			break
		}
		if kind != pebble.InternalKeyKindSet && kind != pebble.InternalKeyKindDelete {
			return nil, fmt.Errorf("a batch has a record of kind %v", kind)
		}
		records = append(records, record{key, value, kind == pebble.InternalKeyKindDelete})
	}
	slices.Reverse(records)
	slices.SortStableFunc(records, func(a, b record) int { return bytes.Compare(a.key, b.key) })
	return slices.CompactFunc(records, func(a, b record) bool { return bytes.Equal(a.key, b.key) }), nil
}

// overflowTables writes sorted records into a sequence of tables.
type overflowTables struct {
	fs     vfs.FS
	stem   string
	format sstable.TableFormat

	paths []string
	// open is the last table until it is closed, and size the bytes of its records.
	open *sstable.Writer
	size int
}

func (t *overflowTables) merge(batched []record, overflow iter.Seq2[[]byte, []byte]) error {
	for key, value := range overflow {
		for ; len(batched) > 0 && bytes.Compare(batched[0].key, key) < 0; batched = batched[1:] {
			if err := t.add(batched[0]); err != nil {
				return err
			}
		}
		if err := t.add(record{key: key, value: value}); err != nil {
			return err
		}
	}
	for _, r := range batched {
		if err := t.add(r); err != nil {
			return err
		}
	}
	return nil
}

func (t *overflowTables) add(r record) error {
	if t.size >= overflowTableBytes {
		if err := t.closeTable(); err != nil {
			return err
		}
	}
	if t.open == nil {
		path := fmt.Sprintf("%s-%d.sst", t.stem, len(t.paths))
		f, err := t.fs.Create(path, vfs.WriteCategoryUnspecified)
		if err != nil {
			return err
		}
		t.paths = append(t.paths, path)
		t.open = sstable.NewWriter(objstorageprovider.NewFileWritable(f), sstable.WriterOptions{TableFormat: t.format})
	}
	t.size += len(r.key) + len(r.value)
	if r.deleted {
		return t.open.Delete(r.key)
	}
	return t.open.Set(r.key, r.value)
}

func (t *overflowTables) closeTable() error {
	open := t.open
	t.open, t.size = nil, 0
	if open == nil {
		return nil
	}
	return open.Close()
}

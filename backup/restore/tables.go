package restore

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/latchkey-db/latchkey/internal/base/fsync"
)

const (
	// indexFile lists the tables. It is written last.
	indexFile = "index.json"
	// tablesFormat is the version of indexFile and of the records in the tables.
	tablesFormat = 1
	// tableBytes is the approximate size of a table. A compaction rewrites whole tables.
	tableBytes = 32 << 20
)

// ErrNoTables is returned by Tables.Ingest if the tables were not written, or were written for another state.
var ErrNoTables = errors.New("restore: the directory has no tables for this state")

var errUnordered = errors.New("the backup's keys are out of order")

// Tables is a directory of Pebble tables with the records that Load would write. A node ingests them by hard links,
// without rewriting their keys. See docs/design/backups.md.
type Tables struct {
	// FS is the file system, and Dir the directory in it.
	FS  vfs.FS
	Dir string
	// Backup identifies the backup. Ingest requires the same Backup and Options as Write had.
	Backup  string
	Options Options
}

// index is the content of indexFile.
type index struct {
	Format int `json:"format"`
	// Sizes has the size of each table. The last table has all records other than keys, and overlaps the others.
	Sizes []int64 `json:"sizes"`
	// Digest covers the other fields, Tables.Backup and Tables.Options.
	Digest string `json:"digest"`
}

func (t *Tables) encodeIndex(sizes []int64) ([]byte, error) {
	o := t.Options
	o.Splits = append([][]byte{}, o.Splits...) // an empty list is nil after a round trip through node.json
	covered, err := json.Marshal([]any{sizes, t.Backup, o})
	if err != nil {
		return nil, err
	}
	return json.Marshal(index{Format: tablesFormat, Sizes: sizes, Digest: fmt.Sprintf("%x", sha256.Sum256(covered))})
}

func (t *Tables) path(dir string, table int) string {
	return t.FS.PathJoin(dir, fmt.Sprintf("restored-%d.sst", table))
}

// Write durably creates the directory from a backup of size bytes. state has the options of the node's Pebble.
// If the backup's keys are out of order, which only Load accepts, Write creates nothing.
func (t *Tables) Write(r io.Reader, size int64, state *pebble.Options) (err error) {
	state = state.Clone()
	state.FS = vfs.NewMem()
	state.EnsureDefaults()
	// The other records do not come in order, so a Pebble in memory sorts them.
	others, err := pebble.Open("others", state)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, others.Close()) }()
	if err := t.FS.MkdirAll(t.Dir, 0o700); err != nil {
		return err
	}
	w := &tableWriter{tables: t, options: state.MakeWriterOptions(len(state.Levels)-1, others.TableFormat())}
	err = errors.Join(load(others, r, size, t.Options, w.addBatch), w.endTable())
	if errors.Is(err, errUnordered) {
		return t.FS.RemoveAll(t.Dir)
	}
	if err != nil {
		return err
	}
	if err := errors.Join(w.addAll(others), w.endTable()); err != nil {
		return err
	}
	return t.writeIndex(w.sizes)
}

func (t *Tables) writeIndex(sizes []int64) error {
	content, err := t.encodeIndex(sizes)
	if err != nil {
		return err
	}
	f, err := t.FS.Create(t.FS.PathJoin(t.Dir, indexFile), vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	_, err = f.Write(content)
	return errors.Join(err, f.Sync(), f.Close(), fsync.Dir(t.FS, t.Dir), fsync.Dir(t.FS, t.FS.PathDir(t.Dir)))
}

// Ingest durably adds the tables to an empty db, and leaves Dir unchanged. temp is a directory on db's file system.
// state has db's options. After an error db may have some of the keys, and Load can still complete it.
func (t *Tables) Ingest(db *pebble.DB, state *pebble.Options, temp string) error {
	sizes, err := t.readIndex()
	if err != nil {
		return err
	}
	// Pebble removes the files that it ingests, and an interrupted first start needs them again.
	links := make([]string, 0, len(sizes))
	defer func() {
		for _, link := range links {
			_ = t.FS.Remove(link) // it is left only after an error, and the next start empties temp
		}
	}()
	for i, size := range sizes {
		links = append(links, t.path(temp, i))
		if err := t.link(t.path(t.Dir, i), links[i], size); err != nil {
			return err
		}
		// Pebble would find most damage only when it reads the keys, after the node has deleted the backup.
		if err := verifyTable(t.FS, links[i], state); err != nil {
			return fmt.Errorf("verify %s: %w", t.path(t.Dir, i), err)
		}
	}
	last := len(links) - 1
	for _, paths := range [][]string{links[:last], links[last:]} {
		if err := db.Ingest(context.Background(), paths); err != nil {
			return fmt.Errorf("ingest tables: %w", err)
		}
	}
	return nil
}

// readIndex returns the sizes of the tables.
func (t *Tables) readIndex() ([]int64, error) {
	f, err := t.FS.Open(t.FS.PathJoin(t.Dir, indexFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, ErrNoTables
	} else if err != nil {
		return nil, err
	}
	content, err := io.ReadAll(f)
	if err := errors.Join(err, f.Close()); err != nil {
		return nil, err
	}
	var stored index
	if err := json.Unmarshal(content, &stored); err != nil {
		return nil, fmt.Errorf("decode %s: %w", indexFile, err)
	}
	want, err := t.encodeIndex(stored.Sizes)
	if err == nil && !bytes.Equal(content, want) {
		err = ErrNoTables
	}
	return stored.Sizes, err
}

// link links a table of a known size, or copies it if the file system has no hard links or denies one to another user's file.
func (t *Tables) link(from, to string, size int64) error {
	info, err := t.FS.Stat(from)
	if err != nil {
		return err
	}
	if info.Size() != size {
		return fmt.Errorf("%s has %d bytes instead of %d", from, info.Size(), size)
	}
	if t.FS.Link(from, to) == nil {
		return nil
	}
	return vfs.Copy(t.FS, from, to)
}

// tableWriter writes the numbered tables of a directory.
type tableWriter struct {
	tables  *Tables
	options sstable.WriterOptions
	// open is nil between tables.
	open *sstable.Writer
	// sizes are those of the finished tables.
	sizes []int64
	// last is the latest key of addBatch.
	last []byte
}

// addBatch adds the records of a batch, which must follow those of the previous one in key order.
func (w *tableWriter) addBatch(b *pebble.Batch) error {
	for records := b.Reader(); ; {
		_, key, value, ok, err := records.Next()
		if !ok {
			return err
		}
		if bytes.Compare(key, w.last) <= 0 {
			return errUnordered
		}
		w.last = append(w.last[:0], key...)
		if err := w.add(key, value); err != nil {
			return err
		}
		if w.open.Raw().EstimatedSize() >= tableBytes {
			if err := w.endTable(); err != nil {
				return err
			}
		}
	}
}

// addAll adds the records of db to one table.
func (w *tableWriter) addAll(db *pebble.DB) error {
	it, err := db.NewIter(nil)
	if err != nil {
		return err
	}
	for ok := it.First(); ok && err == nil; ok = it.Next() {
		err = w.add(it.Key(), it.Value())
	}
	return errors.Join(err, it.Close())
}

func (w *tableWriter) add(key, value []byte) error {
	if w.open == nil {
		f, err := w.tables.FS.Create(w.tables.path(w.tables.Dir, len(w.sizes)), vfs.WriteCategoryUnspecified)
		if err != nil {
			return err
		}
		w.open = sstable.NewWriter(objstorageprovider.NewFileWritable(f), w.options)
	}
	return w.open.Set(key, value)
}

// endTable fsyncs and closes the open table, if there is one.
func (w *tableWriter) endTable() error {
	table := w.open
	if table == nil {
		return nil
	}
	w.open = nil
	if err := table.Close(); err != nil {
		return err
	}
	meta, err := table.Metadata()
	if err != nil {
		return err
	}
	w.sizes = append(w.sizes, int64(meta.Size))
	return nil
}

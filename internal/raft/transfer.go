package raft

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2/objstorage"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/latchkey-db/latchkey/internal/base/diskspace"
)

// stagedTableBytes is about the size of a staged table. One large table would make Pebble's next
// compaction rewrite the whole shard at once.
const stagedTableBytes = 4 << 20

var errAbandoned = errors.New("the transfer was abandoned")

// transfer converts the stream of one snapshot into staged tables as it arrives.
type transfer struct {
	// first is the snapshot's first chunk without its data. preamble is the start of that data: dragonboat's file header
	// and its empty list of client sessions.
	first    raftpb.Chunk
	preamble []byte
	// next is the ID of the next expected chunk.
	next         uint64
	began, heard time.Time

	// stream feeds the goroutine that writes the staged tables. Only that goroutine may use tables and err until done is closed.
	stream *io.PipeWriter
	tables tableWriter
	done   chan struct{}
	err    error
}

// start launches the goroutine that writes the incoming snapshot's records to staged tables.
func (t *transfer) start(prefix []byte) {
	in, out := io.Pipe()
	t.stream, t.done = out, make(chan struct{})
	go func() {
		defer close(t.done)
		t.err = t.tables.finish(copyRecords(&t.tables, prefix, in, nil))
		_ = in.CloseWithError(t.err) // never fails
	}()
}

// add verifies a chunk and passes its records to the table writer. A chunk holds one checksummed block of dragonboat's
// snapshot file (received.go), the file's trailer, or nothing.
func (t *transfer) add(part raftpb.Chunk) error {
	t.next, t.heard = t.next+1, time.Now()
	block := part.Data
	if part.ChunkId == 0 {
		if len(block) < receivedHeader+receivedSessions+crc32.Size || !validHeader(block) {
			return fmt.Errorf("%w: its header is damaged", errBadSnapshot)
		}
		t.preamble, block = slices.Clone(block[:receivedHeader+receivedSessions]), block[receivedHeader:]
	} else if len(block) == 0 || len(block) == receivedTail && string(block[8:]) == receivedMagic {
		return nil
	}
	payload, ok := blockPayload(block)
	if !ok {
		return fmt.Errorf("%w: a block is damaged", errBadSnapshot)
	}
	if part.ChunkId == 0 {
		payload = payload[receivedSessions:]
	}
	_, err := t.stream.Write(payload)
	return err
}

// end ends the stream, early if cause is not nil, and returns the result of the conversion.
func (t *transfer) end(cause error) error {
	_ = t.stream.CloseWithError(cause) // never fails
	<-t.done
	return t.err
}

// receiptChunks builds the snapshot file that dragonboat stores in place of the received one. It only lists the staged
// tables (the receipt). first holds the whole file, and last is the empty chunk that ends it.
func (t *transfer) receiptChunks() (first, last raftpb.Chunk) {
	data := slices.Concat(t.preamble, t.tables.receipt.encode())
	data = binary.BigEndian.AppendUint32(data, crc32.ChecksumIEEE(data[receivedHeader:]))
	data = binary.LittleEndian.AppendUint64(data, uint64(len(data)-receivedHeader))
	first, last = t.first, t.first
	first.Data = append(data, receivedMagic...)
	first.ChunkSize = uint64(len(first.Data))
	last.ChunkId, last.FileChunkId, last.ChunkSize = 1, 1, 0
	last.ChunkCount, last.FileChunkCount = raftpb.LastChunkCount, raftpb.LastChunkCount
	return first, last
}

// maxStagedTables is how many tables a receipt can list, as it must fit into one block. That allows snapshots of over 600 GiB.
const maxStagedTables = (receivedBlock - receivedHeader) / receiptEntry

// tableWriter writes records to staged tables within a disk space claim. If a table does not fit, it deletes the tables
// and only measures the rest.
type tableWriter struct {
	files  staging
	format sstable.TableFormat
	claim  *diskspace.Claim
	// expected is the disk space, in bytes, that was reserved before the transfer began.
	expected uint64

	// table builds the current table in buf, so that its size is known before it is written.
	table *sstable.Writer
	buf   objstorage.MemObj

	receipt receipt
	// size is the total bytes of the snapshot's tables so far, including those discarded for lack of space.
	size      uint64
	measuring bool
}

// Set adds a record.
func (w *tableWriter) Set(key, value []byte) error {
	if w.table == nil {
		w.buf = objstorage.MemObj{}
		w.table = sstable.NewWriter(&w.buf, sstable.WriterOptions{TableFormat: w.format})
	}
	if err := w.table.Set(key, value); err != nil || w.table.Raw().EstimatedSize() < stagedTableBytes {
		return err
	}
	return w.flush()
}

// flush ends the current table.
func (w *tableWriter) flush() error {
	err := w.table.Close()
	w.table = nil
	data, n := w.buf.Data(), len(w.receipt.tables)
	w.size += uint64(len(data))
	switch {
	case err != nil || w.measuring:
		return err
	case n == maxStagedTables:
		return fmt.Errorf("%w: it exceeds %d MiB", errBadSnapshot, w.size>>20)
	}
	if fits := w.claim.Resize(max(w.size, w.expected)) == nil; !fits {
		w.measuring = true
		return w.discard()
	}
	w.receipt.tables = append(w.receipt.tables, stagedTable{uint64(len(data)), crc32.Checksum(data, castagnoli)})
	w.claim.Wrote(w.size)
	return w.files.write(w.receipt.index, n, data)
}

// finish makes the tables durable, unless the stream ended with an error.
func (w *tableWriter) finish(err error) error {
	switch {
	case w.table != nil && err != nil:
		_ = w.table.Close() // the unfinished table is only in memory, so an error does not matter
	case w.table != nil:
		err = w.flush()
	}
	if err != nil || w.measuring || len(w.receipt.tables) == 0 {
		return err
	}
	// Discard the tables if the disk has filled up meanwhile: concurrent transfers may have counted on the same free space.
	w.measuring = w.claim.Squeezed()
	if w.measuring {
		return w.discard()
	}
	w.claim.Trim()
	return w.files.syncNames()
}

// discard deletes the tables.
func (w *tableWriter) discard() error {
	defer w.claim.Release()
	return w.files.remove(w.receipt.index)
}

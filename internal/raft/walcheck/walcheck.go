// Package walcheck tells damage from a torn write in the Raft log of data directory format 1, which is in
// Pebble v1 stores. It must run before a store is opened.
//
// Pebble v1 takes the first unreadable record of its newest write-ahead log for a torn write, and drops
// everything after it. Format 1 fsynced each record before it wrote the next, so a whole record after an
// unreadable one shows damage. The middle and the end of a record of several chunks prove nothing.
package walcheck

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"strconv"
	"strings"

	"github.com/lni/vfs"
)

// ErrDamaged is returned if a log has whole records after an unreadable one, or is missing.
var ErrDamaged = errors.New("the Raft log is damaged")

// A log is a sequence of blocks, and a block of chunks, none of which crosses its
// end: four bytes of checksum over all that follows in the chunk, two of payload
// length, one of type, four of the log's number, the payload; numbers are
// little-endian. A record is one full chunk, or a first, any number of middle and
// a last one. What is left of a block that is too short for a header is zero.
const (
	blockSize  = 32 << 10
	headerSize = 11

	typeAt    = 6
	numberAt  = 7
	fullType  = 5
	firstType = 6
	lastType  = 8
)

// walSuffix ends the name of a log file, before which stands its number.
const walSuffix = ".log"

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Store checks the newest log of the store in a directory. An error for damage wraps ErrDamaged and names the file.
func Store(fs vfs.FS, dir string) error {
	names, err := fs.List(dir)
	if err != nil {
		return fmt.Errorf("list %s: %w", dir, err)
	}
	newest, number := "", uint64(0)
	for _, name := range names {
		if n, ok := walNumber(name); ok && n >= number {
			newest, number = name, n
		}
	}
	if newest == "" {
		return fmt.Errorf("%w: there is no %s file in %s", ErrDamaged, walSuffix, dir)
	}
	return checkFile(fs, fs.PathJoin(dir, newest), uint32(number))
}

func walNumber(name string) (uint64, bool) {
	digits, ok := strings.CutSuffix(name, walSuffix)
	if !ok {
		return 0, false
	}
	n, err := strconv.ParseUint(digits, 10, 64)
	return n, err == nil
}

func checkFile(fs vfs.FS, path string, number uint32) error {
	f, err := fs.Open(path)
	if err != nil {
		return fmt.Errorf("open %s: %w", path, err)
	}
	log, err := io.ReadAll(f)
	if err = errors.Join(err, f.Close()); err != nil {
		return fmt.Errorf("read %s: %w", path, err)
	}
	end := tail(log, number)
	if next, ok := findRecord(log, end, number); ok {
		return fmt.Errorf("%w: %s has an unreadable record at offset %d followed by valid records, the first at %d",
			ErrDamaged, path, end, next)
	}
	return nil
}

// tail returns the offset of the first chunk that can't be read, or the log's
// length.
func tail(log []byte, number uint32) int {
	at := 0
	for at < len(log) {
		left := blockSize - at%blockSize
		if left < headerSize {
			at += left
			continue
		}
		n, ok := chunk(log, at, number)
		if !ok {
			return at
		}
		at += n
	}
	return len(log)
}

// chunk returns the length of the chunk at an offset and whether it is whole and
// this log's.
func chunk(log []byte, at int, number uint32) (int, bool) {
	rest := log[at:min(len(log), at+blockSize-at%blockSize)]
	if len(rest) < headerSize {
		return 0, false
	}
	kind := rest[typeAt]
	if kind < fullType || kind > lastType || binary.LittleEndian.Uint32(rest[numberAt:]) != number {
		return 0, false
	}
	n := headerSize + int(binary.LittleEndian.Uint16(rest[4:]))
	if n > len(rest) {
		return 0, false
	}
	return n, binary.LittleEndian.Uint32(rest) == mask(crc32.Checksum(rest[typeAt:n], castagnoli))
}

// mask is what the store does to a checksum, so that data that holds checksums
// does not look like chunks.
func mask(sum uint32) uint32 { return (sum>>15 | sum<<17) + 0xa282ead8 }

// findRecord returns the offset of the first whole chunk behind end that begins a
// record.
func findRecord(log []byte, end int, number uint32) (int, bool) {
	for at := end + 1; at+headerSize <= len(log); at++ {
		if kind := log[at+typeAt]; kind != fullType && kind != firstType {
			continue
		}
		if _, ok := chunk(log, at, number); ok {
			return at, true
		}
	}
	return 0, false
}

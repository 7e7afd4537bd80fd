package raft

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"

	"github.com/lni/dragonboat/v4/raftpb"
	raftvfs "github.com/lni/vfs"
)

// Dragonboat's file format for a received snapshot: a header, the payload in blocks that each end with a CRC-32, the
// total length of the blocks (little-endian), and a magic number.
const (
	receivedHeader = 1024
	receivedBlock  = 2 << 20
	receivedTail   = 16
	receivedMagic  = "\x3f\x5b\xcb\xf1\xfa\xba\x81\x9f"
	// receivedSessions is the size in bytes of the empty client session list that starts a snapshot's payload: two
	// integers, of which the second is 0. After dragonboat has loaded a snapshot, it truncates the payload to this list.
	receivedSessions = 16
)

var errIncomplete = errors.New("the file is incomplete")

// checkReceived verifies a received snapshot that the replica must load. It fails if the file is damaged, or was
// already loaded into a state that has since been lost. root is the parent of the snapshot directories. If the snapshot
// is a receipt, its tables are checked too.
func (in *intake) checkReceived(fsys raftvfs.FS, root string, ss raftpb.Snapshot) error {
	// Rebuild the path under root, because the recorded one may contain an earlier data directory or host name.
	path, rest := "", ss.Filepath
	for range 4 { // keep the last four path elements: snapshot-part-N/snapshot-SHARD-REPLICA/snapshot-INDEX/FILE
		path, rest = fsys.PathJoin(fsys.PathBase(rest), path), fsys.PathDir(rest)
	}
	path = fsys.PathJoin(root, path)
	head, err := readReceived(fsys, path)
	switch {
	case err != nil:
		return unreadable(path, err)
	case len(head) == receivedSessions && binary.LittleEndian.Uint64(head[8:]) == 0:
		return fmt.Errorf("%w: the state lacks a snapshot that it once loaded, up to entry %d: it is an older copy, or lost; %s",
			ErrDisagree, ss.OnDiskIndex, remedy)
	case len(head) < receivedSessions || !isReceipt(head[receivedSessions:]):
		return nil
	}
	c, err := decodeReceipt(head[receivedSessions:])
	if err != nil {
		return fmt.Errorf("read %s: %w", path, err)
	}
	in.recorded = c.index
	return in.files.verify(c)
}

// unreadable is the error for a damaged or missing file of a received snapshot.
func unreadable(path string, err error) error {
	return fmt.Errorf("%w: the state lacks a snapshot that another node sent, and %s can't be read (%w); %s", ErrDisagree, path, err, remedy)
}

// readReceived checks a snapshot's file, and returns the payload of its first block.
func readReceived(fsys raftvfs.FS, path string) (head []byte, err error) {
	f, err := fsys.Open(path)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	in := bufio.NewReader(f)
	header := make([]byte, receivedHeader)
	if _, err := io.ReadFull(in, header); err != nil {
		return nil, fmt.Errorf("%w: %w", errIncomplete, err)
	}
	if !validHeader(header) {
		return nil, fmt.Errorf("%w: its header is damaged", errIncomplete)
	}
	left := info.Size() - receivedHeader - receivedTail
	tail := binary.LittleEndian.AppendUint64(nil, uint64(max(left, 0)))
	block := make([]byte, receivedBlock+crc32.Size)
	for first := true; left > 0; first = false {
		block = block[:min(left, int64(cap(block)))]
		if _, err := io.ReadFull(in, block); err != nil {
			return nil, fmt.Errorf("%w: %w", errIncomplete, err)
		}
		left -= int64(len(block))
		payload, ok := blockPayload(block)
		if !ok {
			return nil, fmt.Errorf("%w: a block is damaged", errIncomplete)
		}
		if first {
			head = slices.Clone(payload)
		}
	}
	end, err := io.ReadAll(in)
	if err == nil && string(end) != string(tail)+receivedMagic {
		err = fmt.Errorf("%w: its end is missing", errIncomplete)
	}
	return head, err
}

// blockPayload returns a block without its checksum, and whether that matches.
func blockPayload(block []byte) ([]byte, bool) {
	n := len(block) - crc32.Size
	if n < 0 {
		return nil, false
	}
	return block[:n], crc32.ChecksumIEEE(block[:n]) == binary.BigEndian.Uint32(block[n:])
}

// validHeader verifies a header, which consists of a length, the content, and its CRC-32 or 0 for none.
func validHeader(header []byte) bool {
	n := binary.LittleEndian.Uint64(header)
	if n > receivedHeader-8-crc32.Size {
		return false
	}
	sum := binary.BigEndian.Uint32(header[8+n:])
	return sum == 0 || sum == crc32.ChecksumIEEE(header[8:8+n])
}

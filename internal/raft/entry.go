package raft

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// A Raft entry is a format byte, a type byte and a body. A begin entry's body is the term. A batch entry's body is a
// batchHeader and the commands, which include their revisions in an entryRevisionBatch. Integers are varints, except for
// CommandID.Gateway. Trailing bytes are an error: an extension needs a new type or format, at which earlier versions stop.
const (
	entryFormat byte = 1

	entryBegin         byte = 1
	entryBatch         byte = 2
	entryRevisionBatch byte = 3
)

// MaxPayload bounds one command's payload in bytes. It leaves room above the
// largest request that a node accepts by default, so that the limit clients
// see is the request limit.
const MaxPayload = 64 << 20

var errBadEntry = errors.New("malformed entry")

// CommandID identifies a command uniquely. Gateway is a random value that the gateway chose at startup, and Sequence is
// a counter on that gateway. An ID appears in at most one batch.
type CommandID struct {
	Gateway  uint64
	Sequence uint64
}

// Kind says what a command's payload is. Each machine has its own kinds.
type Kind uint8

// Command is one replicated instruction for the state machine. During apply, Payload aliases the Raft entry, so a
// machine must copy any bytes that it keeps.
type Command struct {
	ID CommandID
	// Revision is the command's first revision, or 0 if it has none. For an announcing command, it is an exclusive lower
	// bound for the transaction's commit revision.
	Revision int64
	// Compacted is the cluster's compaction revision when the batch got its revisions; the shard's own may lag. It is -1
	// before the first compaction, and in a batch that got no revisions from the oracle.
	Compacted int64
	Kind      Kind
	Payload   []byte
}

// batchHeader precedes the commands of a batch entry.
type batchHeader struct {
	term   uint64
	number uint64
	count  uint64
	// hasRevisions says that each command is encoded with a revision.
	hasRevisions bool
	// compacted is Command.Compacted for all commands of the batch. It is encoded only if hasRevisions is set.
	compacted int64
}

func appendBegin(dst []byte, term uint64) []byte {
	dst = append(dst, entryFormat, entryBegin)
	return binary.AppendUvarint(dst, term)
}

func appendBatchHeader(dst []byte, h batchHeader) []byte {
	kind := entryBatch
	if h.hasRevisions {
		kind = entryRevisionBatch
	}
	dst = append(dst, entryFormat, kind)
	dst = binary.AppendUvarint(dst, h.term)
	dst = binary.AppendUvarint(dst, h.number)
	dst = binary.AppendUvarint(dst, h.count)
	if h.hasRevisions {
		dst = binary.AppendVarint(dst, h.compacted)
	}
	return dst
}

func appendCommand(dst []byte, c Command, hasRevisions bool) []byte {
	dst = binary.BigEndian.AppendUint64(dst, c.ID.Gateway)
	dst = binary.AppendUvarint(dst, c.ID.Sequence)
	if hasRevisions {
		dst = binary.AppendUvarint(dst, uint64(c.Revision))
	}
	dst = append(dst, byte(c.Kind))
	dst = binary.AppendUvarint(dst, uint64(len(c.Payload)))
	return append(dst, c.Payload...)
}

// entryReader decodes an entry without copying it.
type entryReader struct {
	rest []byte
}

// open returns the entry's type.
func (r *entryReader) open(entry []byte) (byte, error) {
	if len(entry) < 2 {
		return 0, errBadEntry
	}
	if entry[0] != entryFormat {
		return 0, fmt.Errorf("entry of format %d: %w", entry[0], keys.ErrNewer)
	}
	r.rest = entry[2:]
	return entry[1], nil
}

// end returns an error if the entry has trailing bytes.
func (r *entryReader) end() error {
	if len(r.rest) > 0 {
		return fmt.Errorf("%d bytes after an entry: %w", len(r.rest), keys.ErrNewer)
	}
	return nil
}

func (r *entryReader) uvarint() (uint64, error) {
	v, n := binary.Uvarint(r.rest)
	if n <= 0 {
		return 0, errBadEntry
	}
	r.rest = r.rest[n:]
	return v, nil
}

func (r *entryReader) batchHeader(hasRevisions bool) (h batchHeader, err error) {
	for _, p := range []*uint64{&h.term, &h.number, &h.count} {
		if *p, err = r.uvarint(); err != nil {
			return batchHeader{}, err
		}
	}
	h.hasRevisions, h.compacted = hasRevisions, -1
	if hasRevisions {
		v, n := binary.Varint(r.rest)
		if n <= 0 {
			return batchHeader{}, errBadEntry
		}
		h.compacted, r.rest = v, r.rest[n:]
	}
	return h, nil
}

// command returns the next command, whose payload aliases the entry.
func (r *entryReader) command(hasRevisions bool) (c Command, err error) {
	if len(r.rest) < 8 {
		return Command{}, errBadEntry
	}
	c.ID.Gateway = binary.BigEndian.Uint64(r.rest)
	r.rest = r.rest[8:]
	if c.ID.Sequence, err = r.uvarint(); err != nil {
		return Command{}, err
	}
	if hasRevisions {
		number, err := r.uvarint()
		if err != nil || number > math.MaxInt64 {
			return Command{}, errBadEntry
		}
		c.Revision = int64(number)
	}
	if len(r.rest) == 0 {
		return Command{}, errBadEntry
	}
	c.Kind = Kind(r.rest[0])
	r.rest = r.rest[1:]
	n, err := r.uvarint()
	if err != nil {
		return Command{}, err
	}
	if uint64(len(r.rest)) < n {
		return Command{}, errBadEntry
	}
	c.Payload = r.rest[:n:n]
	r.rest = r.rest[n:]
	return c, nil
}

package raft

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/objstorage"
	"github.com/cockroachdb/pebble/v2/sstable"

	"github.com/latchkey-db/latchkey/internal/test/fuzztest"
)

// A snapshot's lengths are not trusted, and only a snapshot with a valid checksum is accepted.
func FuzzSnapshot(f *testing.F) {
	f.Add([]byte("\x02a\x01x\x02b\x00\x00"))
	f.Add(binary.AppendUvarint(nil, maxSnapshotRecord))
	f.Add(binary.AppendUvarint([]byte("\x02a"), maxSnapshotRecord))
	f.Fuzz(func(t *testing.T, records []byte) {
		fuzztest.BoundAllocation(t, len(records))
		body := slices.Concat([]byte(snapshotMagic), records)
		whole := binary.BigEndian.AppendUint32(body, crc32.Checksum(body, castagnoli))
		w := sstable.NewWriter(&objstorage.MemObj{}, sstable.WriterOptions{})
		defer w.Close()
		if copyRecords(w, []byte("p"), bytes.NewReader(whole), nil) != nil {
			return
		}
		for end := len(snapshotMagic); end+4 <= len(whole); end++ {
			if whole[end-1] == 0 && binary.BigEndian.Uint32(whole[end:]) == crc32.Checksum(whole[:end], castagnoli) {
				return
			}
		}
		t.Errorf("accepted %x without a checksum", records)
	})
}

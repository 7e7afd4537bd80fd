package backup_test

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"io"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/format/backup"
	"github.com/latchkey-db/latchkey/internal/test/fuzztest"
)

type zeros struct{}

func (zeros) Read(b []byte) (int, error) {
	clear(b)
	return len(b), nil
}

func TestDamageIsRefusedInLittleMemory(t *testing.T) {
	const size = 256<<20 + sha256.Size
	record := func(letter byte) []byte {
		return binary.AppendUvarint(append([]byte("latchkey backup 2\n\x01"), letter), 16<<20)
	}
	for name, start := range map[string][]byte{
		"excess bytes":             file(written(t, 3)),
		"the length of a key":      record('k'),
		"the length of a lease":    record('l'),
		"the length of a layout":   record('s'),
		"the length of the end":    record('e'),
		"an unknown record's size": record('?'),
	} {
		var err error
		used := fuzztest.Allocated(func() { _, err = backup.Read(io.MultiReader(bytes.NewReader(start), zeros{}), size, backup.Contents{}) })
		if !errors.Is(err, backup.ErrDamaged) || used > 8<<20 {
			t.Errorf("%s: %d bytes of allocations, %v", name, used, err)
		}
	}
}

func TestLargeRecordsAreRead(t *testing.T) {
	// The fields after the key start on either side of the reader's first megabyte.
	for _, keyBytes := range []int{1, 1<<20 - 40, 1<<20 - 20, 1<<20 - 5, 1 << 20} {
		want := &mvccpb.KeyValue{Key: make([]byte, keyBytes), CreateRevision: 1 << 60, ModRevision: 1 << 60, Value: make([]byte, 2<<20), Lease: -1}
		var records bytes.Buffer
		w := backup.NewWriter(&records, 1<<60)
		w.Key(want)
		if err := w.Close(); err != nil {
			t.Fatal(err)
		}
		var got *mvccpb.KeyValue
		_, err := read(file(records.Bytes()), backup.Contents{Key: func(kv *mvccpb.KeyValue) error { got = kv; return nil }})
		if err != nil || !proto.Equal(got, want) {
			t.Errorf("a key of %d bytes: %v", keyBytes, err)
		}
	}
}

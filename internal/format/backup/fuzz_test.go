package backup_test

import (
	"bytes"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/internal/format/backup"
	"github.com/latchkey-db/latchkey/internal/test/fuzztest"
)

// A file is either rejected or read with a summary that matches its records.
func FuzzRead(f *testing.F) {
	f.Add(written(f, 3))
	f.Fuzz(func(t *testing.T, records []byte) {
		fuzztest.BoundAllocation(t, len(records))
		for _, input := range [][]byte{records, file(bytes.Clone(records))} {
			count := 0
			summary, err := read(input, backup.Contents{Key: func(*mvccpb.KeyValue) error { count++; return nil }})
			if err == nil && (summary.Keys != count || summary.Revision < 0 || summary.Bump < 0) {
				t.Errorf("summary %+v for %d keys", summary, count)
			}
		}
	})
}

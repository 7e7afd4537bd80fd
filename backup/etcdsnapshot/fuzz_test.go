package etcdsnapshot_test

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/latchkey-db/latchkey/backup/etcdsnapshot"
	"github.com/latchkey-db/latchkey/internal/format/backup"
	"github.com/latchkey-db/latchkey/internal/test/fuzztest"
)

// A real snapshot with two overwritten ranges is either rejected or converted to a valid backup.
// Patching keeps the inputs small and gets past the checksums of the meta pages.
func FuzzOpen(f *testing.F) {
	const page = 4096
	whole := unpacked(f, "etcd-3.6.db")
	for i := range len(whole) / page {
		f.Add(uint8(i), uint16(8), whole[i*page+8:][:40], uint32(0), []byte{})
	}
	path := filepath.Join(f.TempDir(), "db")
	f.Fuzz(func(t *testing.T, pageID uint8, offset uint16, patch []byte, otherOffset uint32, otherPatch []byte) {
		fuzztest.BoundAllocation(t, len(patch)+len(otherPatch))
		b := bytes.Clone(whole)
		copy(b[(int(pageID)*page+int(offset))%len(b):], patch)
		copy(b[otherOffset%uint32(len(b)):], otherPatch)
		check(t, os.WriteFile(path, b, 0o600))
		s, err := etcdsnapshot.Open(path, true)
		if err != nil {
			return
		}
		defer s.Close()
		var out bytes.Buffer
		if s.Save(&out) != nil {
			return
		}
		got, err := backup.Read(&out, int64(out.Len()), backup.Contents{})
		if err != nil || got.Keys != s.Summary().Keys {
			t.Errorf("the backup has %d of %d keys: %v", got.Keys, s.Summary().Keys, err)
		}
	})
}

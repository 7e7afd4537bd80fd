package member

import (
	"maps"
	"os"
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/latchkey-db/latchkey/internal/contract"
)

func TestResolvedFileIsIgnoredUnlessIntact(t *testing.T) {
	f := ResolvedFile{vfs.Default, filepath.Join(t.TempDir(), "resolved")}
	want := map[uint64]contract.Idle{2: {After: 3, Through: 40}}
	if err := f.save(1, want); err != nil || !maps.Equal(f.load(1), want) {
		t.Fatalf("loaded %v after %v", f.load(1), err)
	}
	if got := f.load(2); got != nil {
		t.Errorf("another cluster loaded %v", got)
	}
	data, _ := os.ReadFile(f.Path)
	for i := range data {
		data[i] ^= 1
		for _, damaged := range [][]byte{data, data[:i]} {
			if err := os.WriteFile(f.Path, damaged, 0o600); err != nil || f.load(1) != nil {
				t.Fatalf("loaded %q: %v", damaged, err)
			}
		}
		data[i] ^= 1
	}
}

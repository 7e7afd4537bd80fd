package member

import (
	"crypto/sha256"
	"maps"
	"os"
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/latchkey-db/latchkey/router"
)

func TestResolvedFileOfAnotherFormatIsIgnored(t *testing.T) {
	f := ResolvedFile{vfs.Default, filepath.Join(t.TempDir(), "resolved")}
	const body = `{"2":{}}`
	for format, want := range map[string]int{"": 0, "1/": 1, "2/": 0} {
		sum := sha256.Sum256([]byte(format + "7" + body))
		if err := os.WriteFile(f.Path, append(sum[:], body...), 0o600); err != nil || len(f.load(7)) != want {
			t.Errorf("format %q: loaded %v, %v", format, f.load(7), err)
		}
	}
}

func TestResolvedFileIsIgnoredUnlessIntact(t *testing.T) {
	f := ResolvedFile{vfs.Default, filepath.Join(t.TempDir(), "resolved")}
	want := map[uint64]router.Idle{2: {After: 3, Through: 40}}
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

package datadir

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/google/go-cmp/cmp"
)

// The identity starts without a checksum, as an earlier release wrote it.
func TestFlippedBitInIdentity(t *testing.T) {
	c := Config{FS: vfs.NewMem(), Path: "data", New: Identity{NodeID: 9}}
	start := func() (*Dir, error) {
		d, err := Open(c)
		if err != nil {
			return nil, err
		}
		return d, errors.Join(d.Finish(), d.Close())
	}
	d, err := start()
	if err != nil {
		t.Fatal(err)
	}
	old := `{"format":2,"node_id":"7","peer_secret":"ab","instance":"` + d.id.DataDirID + `","whole":true}`
	write(c.FS, "data/node.json", strings.Replace(old, "whole", "whold", 1))
	if _, err := start(); !errors.Is(err, ErrTorn) {
		t.Fatalf("a misspelled field: %v", err)
	}
	write(c.FS, "data/node.json", old)
	if d, err = start(); err != nil {
		t.Fatal(err)
	}
	intact, _ := d.readFile("data/node.json")
	for bit := range 8 * len(intact) {
		b := bytes.Clone(intact)
		b[bit/8] ^= 1 << (bit % 8)
		write(c.FS, "data/node.json", string(b))
		got, err := start()
		if err == nil && !cmp.Equal(got.id, d.id) || err != nil && !errors.Is(err, ErrTorn) && !errors.Is(err, ErrFormat) {
			t.Fatalf("%s: %v", b, err)
		}
	}
}

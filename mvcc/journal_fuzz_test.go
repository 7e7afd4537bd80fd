package mvcc

import (
	"bytes"
	"errors"
	"testing"

	"github.com/latchkey-db/latchkey/internal/test/fuzztest"
)

// FuzzJournalBlock checks that a block is either corrupt, or has changes in revision order whose keys and values are part of it.
func FuzzJournalBlock(f *testing.F) {
	// The creation of "a" with lease 7 at revision 5, and its deletion at revision 8.
	block := []byte("\x05\x00\x07\x00\x00\x00\x00\x00\x00\x00\x01a\x02vv" + "\x03\x03\x07\x00\x00\x00\x00\x00\x00\x00\x01a\x02vv")
	f.Add(block)
	f.Add(block[:20])
	f.Add(bytes.Repeat([]byte{0xff}, 30))
	f.Fuzz(func(t *testing.T, block []byte) {
		fuzztest.BoundAllocation(t, len(block))
		for c := new(journalChange); len(block) > 0; {
			previous := c.rev
			rest, err := c.cut(block)
			if errors.Is(err, ErrCorrupt) {
				return
			}
			change := block[:len(block)-len(rest)]
			if err != nil || c.rev <= previous || c.create <= 0 || c.create > c.rev || !bytes.Contains(change, c.key) || !bytes.HasSuffix(change, c.value) {
				t.Fatalf("decoded %x after revision %d as %+v, %v", change, previous, c, err)
			}
			block = rest
		}
	})
}

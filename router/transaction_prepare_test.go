package router

import (
	"slices"
	"testing"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

func TestWrittenKeysGetNoSharedLock(t *testing.T) {
	written, wider := keys.Point([]byte("b")), keys.Span{Start: []byte("c"), End: []byte("e")}
	p := participant{reads: []keys.Span{written, wider}, writes: []keys.Span{written, keys.Point([]byte("d"))}}
	if reads, writes := p.locks(); !slices.EqualFunc(reads, keys.Set{wider}, keys.Span.Equal) || len(writes) != 2 {
		t.Errorf("locks %q shared and %q exclusively", reads, writes)
	}
}

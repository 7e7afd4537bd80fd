package remote

import (
	"bytes"
	"testing"

	"github.com/latchkey-db/latchkey/internal/contract"
)

func TestAuthEpochIsAnOptionalLastField(t *testing.T) {
	for epoch, want := range map[contract.AuthEpoch][]byte{contract.AnyEpoch: nil, 0: {0}, 300: {0xac, 2}} {
		r := reader{rest: want}
		if wrote, read := appendEpoch(nil, epoch), r.epoch(); !bytes.Equal(wrote, want) || read != epoch || r.done() != nil {
			t.Errorf("epoch %d was written as %x and read as %d", epoch, wrote, read)
		}
	}
}

package remote

import (
	"bytes"
	"testing"

	"github.com/latchkey-db/latchkey/shard"
)

func TestAuthEpochIsAnOptionalLastField(t *testing.T) {
	for epoch, want := range map[shard.AuthEpoch][]byte{shard.AnyEpoch: nil, 0: {0}, 300: {0xac, 2}} {
		r := reader{rest: want}
		if wrote, read := appendEpoch(nil, epoch), r.epoch(); !bytes.Equal(wrote, want) || read != epoch || r.done() != nil {
			t.Errorf("epoch %d was written as %x and read as %d", epoch, wrote, read)
		}
	}
}

package lockcmd

import (
	"math/rand/v2"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// DrawLease returns a random positive lease ID that has a positive keys.DelayLease. The positions of both
// lie in [start, end), which must be large.
func DrawLease(start, end uint64) int64 {
	for {
		id := keys.LeaseAt(start + rand.Uint64N(end-start-1))
		if delay, ok := keys.DelayLease(id); ok && id > 0 && delay > 0 {
			return id
		}
	}
}

package keys

import (
	"encoding/binary"
	"math/rand/v2"
	"testing"
)

func TestLeaseAtInvertsLeasePosition(t *testing.T) {
	position := func(id int64) uint64 { return binary.BigEndian.Uint64(LeasePosition(id)[1:]) }
	random := rand.New(rand.NewPCG(1, 2))
	for range 1000 {
		at := random.Uint64()
		if got := position(LeaseAt(at)); got != at {
			t.Fatalf("the lease for position %x lies at %x", at, got)
		}
		if delay, ok := DelayLease(LeaseAt(at)); ok != (at%2 == 0) || ok && position(delay) != at+1 {
			t.Fatalf("the delay lease for position %x lies at %x, %v", at, position(delay), ok)
		}
	}
}

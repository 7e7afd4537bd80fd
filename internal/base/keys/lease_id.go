package keys

import (
	"encoding/binary"
	"math"
)

// LeaseRange returns the bounds of the lease positions in a span of positions, as LeaseAt takes them. end is
// exclusive. ok is false if the span contains none.
func LeaseRange(s Span) (start, end uint64, ok bool) {
	number := func(position []byte) uint64 {
		var padded [9]byte
		copy(padded[:], position)
		if padded[0] != leaseSection {
			return math.MaxUint64
		}
		return binary.BigEndian.Uint64(padded[1:])
	}
	start, end = number(s.Start), number(s.End)
	if s.Unbounded() {
		end = math.MaxUint64
	}
	return start, end, start < end
}

// LeaseAt returns the ID of the lease whose position in the lease section is at. It inverts mix.
func LeaseAt(at uint64) int64 {
	at ^= at>>31 ^ at>>62
	at *= 0x319642b2d24d8ec3
	at ^= at>>27 ^ at>>54
	at *= 0x96de1b173f119089
	return int64(at ^ at>>30 ^ at>>60)
}

// DelayLease returns the ID that is reserved for the lock-delay lease of lease id: the one at the next
// position, so that one shard owns both. Only leases at even positions have one. The pairing is part of
// the data format.
func DelayLease(id int64) (delay int64, ok bool) {
	at := mix(uint64(id))
	return LeaseAt(at | 1), at&1 == 0
}

// DelayedLease is the inverse of DelayLease.
func DelayedLease(delay int64) (id int64, ok bool) {
	at := mix(uint64(delay))
	return LeaseAt(at &^ 1), at&1 == 1
}

// countdownMark is the lowest byte of a countdown's position. It is even, so a countdown is no lock-delay lease.
const countdownMark = 0xc4

// IsCountdown reports whether an ID marks a lease that is meant to expire on time, like that of a minimum hold.
// The server draws no other negative IDs. The mark is part of the data format.
func IsCountdown(id int64) bool { return id < 0 && byte(mix(uint64(id))) == countdownMark }

// CountdownNear returns a countdown's ID whose position is close to that of lease id.
func CountdownNear(id int64) int64 {
	for at := mix(uint64(id))&^0xff | countdownMark; ; at += 0x100 {
		if near := LeaseAt(at); near < 0 {
			return near
		}
	}
}

package main

import (
	"fmt"
	"math/rand/v2"
)

// buckets is the number of prefixes over which the keys are spread. rig.Splits divides them among the shards.
const buckets = 256

// allKeys and allKeysEnd are the range of all keys of shapes.
var allKeys, allKeysEnd = []byte("bench/"), []byte("bench0")

// shapes derives keys and values from a seed and a number, so every server gets the same ones.
type shapes struct{ seed uint64 }

func (s shapes) random(i int) *rand.Rand { return rand.New(rand.NewPCG(s.seed, uint64(i))) }

// name returns key number i, which is in bucket i modulo buckets. No name is a prefix of another.
func (s shapes) name(i int) string { return s.nameIn(i%buckets, i) }

func (s shapes) nameIn(bucket, i int) string {
	r := s.random(i)
	switch r.IntN(3) {
	case 0:
		return fmt.Sprintf("bench/%02x/%x.", bucket, i)
	case 1:
		return fmt.Sprintf("bench/%02x/%016x%x.", bucket, r.Uint64(), i)
	default:
		return fmt.Sprintf("bench/%02x/registry/pods/namespace-%d/pod-%0*d.", bucket, r.IntN(20), 1+r.IntN(24), i)
	}
}

func (s shapes) key(i int) []byte { return []byte(s.name(i)) }

// value returns a version of the value of key i, with 8 to 263 bytes.
func (s shapes) value(i, version int) []byte {
	r := s.random(^(i + version<<32))
	return randomBytes(r, 8+r.IntN(256))
}

func randomBytes(r *rand.Rand, n int) []byte {
	text := make([]byte, n)
	var bits uint64
	for i := range text {
		if i%8 == 0 {
			bits = r.Uint64()
		}
		text[i] = '0' + byte(bits&63)
		bits >>= 8
	}
	return text
}

// pick returns the number of the key, below n, that call i uses.
func (s shapes) pick(i, n int) int { return s.random(i + 1<<40).IntN(n) }

package raftlog

import (
	"encoding/binary"
	"slices"
	"testing"

	"github.com/lni/dragonboat/v4/raftpb"
	"github.com/lni/vfs"

	"github.com/latchkey-db/latchkey/internal/test/fuzztest"
)

// A log is either rejected or readable. The payloads get valid checksums, so that the fuzzer
// reaches the items; the tail is appended as it is.
func FuzzOpen(f *testing.F) {
	m := member{1, 1}
	entries := func(index uint64) []byte {
		return endItem(appendEntry(binary.LittleEndian.AppendUint64(beginItem(nil, kindEntries, m), index), &entry(index)[0]), 0)
	}
	state := appendMessage(nil, kindState, m, &raftpb.State{Term: 1})
	state = appendMessage(state, kindSnapshot, m, &raftpb.Snapshot{Index: 1, Membership: raftpb.Membership{Addresses: map[uint64]string{1: "a"}}})
	state = appendMessage(state, kindBootstrap, m, &raftpb.Bootstrap{Addresses: map[uint64]string{1: "a"}})
	checkpoint := appendNumbers(appendNumbers(nil, kindRange, m, 1, 1), kindCheckpoint, member{})
	f.Add(entries(1), slices.Concat(checkpoint, state, entries(2)), endFrame(append(beginFrame(nil), state...), 0, 2<<randomBits, 8))
	f.Add(entries(1), appendNumbers(nil, kindRange, m, 1, 1<<22), []byte{})
	f.Add(slices.Concat(entries(1), entries(1<<22)), checkpoint, []byte{})
	f.Add(entries(1), slices.Concat(checkpoint, entries(1<<22)), []byte{})
	f.Fuzz(func(t *testing.T, sealed, newest, tail []byte) {
		fuzztest.BoundAllocation(t, len(sealed)+len(newest)+len(tail))
		fs := vfs.NewMem()
		if err := fs.MkdirAll(testDir, 0o755); err != nil {
			t.Fatal(err)
		}
		first := endFrame(append(beginFrame(nil), sealed...), 0, 1<<randomBits, 0)
		second := append(appendNumbers(beginFrame(nil), kindSegment, member{}, 1, uint64(len(first))), newest...)
		writeFile(t, fs, fs.PathJoin(testDir, fileName(1)), first)
		writeFile(t, fs, fs.PathJoin(testDir, fileName(2)), append(endFrame(second, 0, 2<<randomBits, 0), tail...))
		l, err := Open(Options{FS: fs, Dir: testDir, ReadOnly: true})
		if err != nil {
			return
		}
		defer l.Close()
		for m, r := range l.replicas {
			got, _, err := l.IterateEntries(nil, 0, m.shardID, m.replicaID, r.first, r.end(), 1<<60)
			if err == nil && len(got) != len(r.entries) {
				t.Errorf("%v: read %d of %d entries", m, len(got), len(r.entries))
			}
		}
	})
}

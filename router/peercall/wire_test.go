package peercall

import (
	"bytes"
	"encoding/binary"
	"errors"
	"runtime"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// sample has a field of each composite kind.
type sample struct {
	Text     string
	Numbers  []int64
	Nullable [][]byte
	Flags    map[uint64]bool
	Added    uint32
}

func sampleFields(w *Wire, s *sample) {
	w.Nested(func() {
		w.Bytes(&s.Text)
		w.List(&s.Numbers, (*Wire).Int)
	})
	w.NullableList(&s.Nullable, (*Wire).Bytes)
	w.Map(&s.Flags, (*Wire).Bool)
	if w.Optional(s.Added != 0) {
		w.Uint(&s.Added)
	}
}

func TestMessagesAreReadAsWritten(t *testing.T) {
	for _, want := range []sample{
		{Flags: map[uint64]bool{}},
		{Nullable: [][]byte{}, Flags: map[uint64]bool{1: true, 1 << 63: false}, Added: 7},
		{Text: strings.Repeat("a nested message whose length takes two bytes", 9), Numbers: []int64{-1, 1 << 62}, Nullable: [][]byte{{}, {1}}, Flags: map[uint64]bool{}},
	} {
		encoded, err := encode(codeOK, &want, sampleFields)
		if err != nil {
			t.Fatal(err)
		}
		got, err := decode(encoded[1:], sampleFields)
		if d := cmp.Diff(want, got); d != "" || err != nil {
			t.Errorf("%v (-written +read):\n%s", err, d)
		}
		if want.Added != 0 {
			continue
		}
		for size := range len(encoded) - 1 {
			if _, err := decode(encoded[1:1+size], sampleFields); !errors.Is(err, ErrMalformed) {
				t.Errorf("the first %d bytes of %q: %v", size, encoded[1:], err)
			}
		}
	}
}

func TestFieldsOfALaterVersionAreIgnored(t *testing.T) {
	got, err := decode([]byte("\x08\x01a\x01\x02more"+"\x00\x00\x07more"), sampleFields)
	want := sample{Text: "a", Numbers: []int64{1}, Flags: map[uint64]bool{}, Added: 7}
	if d := cmp.Diff(want, got); d != "" || err != nil {
		t.Errorf("%v (-want +got):\n%s", err, d)
	}
}

func TestFalseCountsCostLittleMemory(t *testing.T) {
	const size = 4 << 20
	// The first item is malformed.
	message := append(binary.AppendUvarint(nil, size/2), bytes.Repeat([]byte{0xff}, size)...)
	for name, fields := range map[string]func(*Wire, *sample){
		"list":          func(w *Wire, s *sample) { w.List(&s.Nullable, (*Wire).Bytes) },
		"nullable list": func(w *Wire, s *sample) { w.NullableList(&s.Nullable, (*Wire).Bytes) },
		"map":           func(w *Wire, s *sample) { w.Map(&s.Flags, (*Wire).Bool) },
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := decode(message, fields)
		runtime.ReadMemStats(&after)
		if took := after.TotalAlloc - before.TotalAlloc; took > 1<<20 || !errors.Is(err, ErrMalformed) {
			t.Errorf("%s: took %d bytes, and returned %v", name, took, err)
		}
	}
}

package mvcc

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// checkScannedSizes compares the scans of two adjacent spans with the sizes that the quota uses.
func checkScannedSizes(t *testing.T, s *Store) {
	t.Helper()
	sizes := make(map[bool]int64)
	for _, span := range []keys.Span{{End: []byte("l2/0")}, {Start: []byte("l2/0")}} {
		mustSucceed(t, s.ScanSizes(span, func(_ []byte, size int64, live bool) { sizes[live] += size }, func() error { return nil }))
	}
	if live := s.state.Load().live; sizes[true] != live || sizes[false] != s.Size()-live {
		t.Fatalf("scanned %v, want %d live of %d bytes", sizes, live, s.Size())
	}
}

func TestScanSizesMatchesTheQuota(t *testing.T) {
	for seed := range uint64(6) {
		e, r := memEnv(t), rand.New(rand.NewPCG(seed, 0))
		for range 100 {
			churn(t, e, r, seed > 0)
			e.compactAllPhysically()
			checkScannedSizes(t, e.s)
		}
	}
}

func TestScanSizesPauses(t *testing.T) {
	e := memEnv(t)
	for i := range sizeStepCount + 10 {
		cycle(e, fmt.Sprint("l/", i), false)
		e.put(fmt.Sprint("k/", i), "v")
		e.put("hot", "v")
	}
	checkScannedSizes(t, e.s)
	visited := 0
	scan := func(pause func() error) error {
		return e.s.ScanSizes(keys.Span{}, func([]byte, int64, bool) { visited++ }, pause)
	}
	mustSucceed(t, scan(func() error {
		if pins := e.s.state.Load().epoch.pins.Load(); visited > sizeStepCount || pins != 0 {
			t.Errorf("a pause after %d versions, with %d pins", visited, pins)
		}
		visited = 0
		return nil
	}))
	if err := scan(func() error { return ErrHeld }); !errors.Is(err, ErrHeld) {
		t.Errorf("a cancelled scan returned %v", err)
	}
	if err := scan(e.s.Reload); !errors.Is(err, ErrReplaced) {
		t.Errorf("a scan during a reload returned %v", err)
	}
}

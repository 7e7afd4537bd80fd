package lease

import (
	"errors"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestReleaseAndUnregisterSurviveAReload(t *testing.T) {
	ok := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	db, err := pebble.Open("", &pebble.Options{FS: vfs.NewMem()})
	ok(db, err)
	defer db.Close()
	table, err := Open(db, nil)
	ok(table, err)
	b, foreign := db.NewBatch(), Ref{ID: 9, Incarnation: 2}
	for id := range int64(3) {
		ok(table.Grant(b, 1+id, 10))
		for shard := range uint64(3) {
			ok(table.Register(b, 1+id, 2+shard))
		}
	}
	ok(nil, errors.Join(table.Unregister(b, 1, 2, nil), table.Unregister(b, 1, 3, []uint64{4, 5}), table.MakeShadow(b, foreign)))
	if released, _ := table.Release(b, Ref{ID: foreign.ID, Incarnation: 1}); released {
		t.Error("released the shadow of a later grant")
	}
	ok(table.Release(b, foreign))
	ok(nil, b.Commit(pebble.NoSync))
	for range 2 {
		if got := table.Registered(1); !slices.Equal(got, []uint64{4, 5}) || table.Holds(foreign.ID) || !table.MayMakeShadow(foreign) {
			t.Errorf("registered: %v; shadow: %t", got, table.Holds(foreign.ID))
		}
		first, next := table.ScanRegistered(0, 2)
		if second, end := table.ScanRegistered(next, 2); len(first[4]) != 2 || len(second[4]) != 1 || end != 0 {
			t.Errorf("scanned %v, then %v up to %d", first, second, end)
		}
		ok(nil, table.Reload())
	}
}

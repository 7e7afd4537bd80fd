package lease

import (
	"math"
	"reflect"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestBytesPerLease(t *testing.T) {
	if clock, table := reflect.TypeFor[item[timer]]().Size(), reflect.TypeFor[item[entry]]().Size(); clock > 48 || table > 32 {
		t.Errorf("a timer takes %d bytes and a record %d", clock, table)
	}
}

func TestPackingShortensNoTTL(t *testing.T) {
	const flags = timerCheckpointed | timerEnding | timerInherited | timerRenewed
	for ttl, want := range map[int64]time.Duration{
		-1: 0, 1: time.Second, 1 << 32: 1 << 32 * time.Second, 9e9: 9e9 * time.Second, 1 << ttlBits: math.MaxInt64, math.MaxInt64: math.MaxInt64,
	} {
		tm := newTimer(ttl)
		if tm.is(flags) {
			t.Errorf("TTL %d sets a flag", ttl)
		}
		if tm.set(flags); tm.checkpointSeq() != 0 {
			t.Errorf("TTL %d or the flags set the mark", ttl)
		}
		tm.packed |= math.MaxUint64 >> markShift << markShift
		if tm.checkpointed(); tm.ttl() != want || tm.checkpointSeq() != 0 {
			t.Errorf("TTL %d is %v after the mark wrapped to %d, want %v", ttl, tm.ttl(), tm.checkpointSeq(), want)
		}
	}
}

func TestStartFromMatchesStart(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	db, err := pebble.Open("", &pebble.Options{FS: vfs.NewMem(), Logger: quiet{}})
	must(err)
	defer db.Close()
	table, err := Open(db, nil)
	must(err)
	b := db.NewBatch()
	defer b.Close()
	for id := int64(20); id > 0; id-- {
		_, err := table.Grant(b, id, 10+id%3)
		must(err)
	}
	must(table.SetCheckpoint(b, 7, 3*time.Second))
	must(table.SetEnding(b, 1, true))
	must(table.SetEnding(b, 2, false))

	const step = 200 * time.Millisecond
	got, want := NewClock(step), NewClock(step)
	want.Start(time.Hour, table.All())
	if ending := got.StartFrom(time.Hour, table); !reflect.DeepEqual(ending, table.All()[:2]) {
		t.Errorf("ending leases: %+v", ending)
	}
	for now := time.Hour; now < time.Hour+15*time.Second; now += step {
		got.Advance(now)
		want.Advance(now)
		if !reflect.DeepEqual(got.CheckpointsDue(3), want.CheckpointsDue(3)) || !reflect.DeepEqual(got.Due(3), want.Due(3)) {
			t.Fatalf("the clocks differ at %v", now)
		}
	}
}

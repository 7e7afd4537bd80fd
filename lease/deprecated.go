package lease

import "github.com/cockroachdb/pebble/v2"

// Standing is the former name of Status.
//
// Deprecated: Use Status.
type Standing = Status

// NeedsFresh reports whether a renewal would find the lease Aged.
//
// Deprecated: Use the result of Renew.
func (c *Clock) NeedsFresh(id int64) bool {
	t := c.timers.get(id)
	return t != nil && t.is(timerAged)
}

// Bury is the former name of DropTombstone.
//
// Deprecated: Use DropTombstone.
func (t *Table) Bury(b *pebble.Batch, r Ref) error { return t.DropTombstone(b, r) }

// BuryAll is the former name of DropTombstones.
//
// Deprecated: Use DropTombstones.
func (t *Table) BuryAll(b *pebble.Batch) error { return t.DropTombstones(b) }

// Cast is the former name of MakeShadow.
//
// Deprecated: Use MakeShadow.
func (t *Table) Cast(b *pebble.Batch, r Ref) error { return t.MakeShadow(b, r) }

// MayCast is the former name of MayMakeShadow.
//
// Deprecated: Use MayMakeShadow.
func (t *Table) MayCast(r Ref) bool { return t.MayMakeShadow(r) }

// Tombs is the former name of Tombstones.
//
// Deprecated: Use Tombstones.
func (t *Table) Tombs(limit int) []Ref { return t.Tombstones(limit) }

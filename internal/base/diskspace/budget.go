// Package diskspace shares a node's free disk space between its Raft log and temporary work
// (docs/design/disk-space.md).
package diskspace

import (
	"fmt"
	"math"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"
)

const (
	minReserve = 64 << 20
	maxReserve = 1 << 30
	// lastBytes is the free space below which a volume is Exhausted.
	lastBytes = 8 << 20
	// SnapshotMargin is the free space that a received snapshot leaves for the entries that follow it.
	SnapshotMargin = 2 * lastBytes
)

// Reserve returns the free space below which a volume is Short, given its size and that of the state on it.
func Reserve(volume, stored uint64) uint64 {
	return max(min(volume/20, stored, maxReserve), minReserve)
}

// MaxReserve returns the reserve of a volume for the largest state.
func MaxReserve(volume uint64) uint64 { return Reserve(volume, volume) }

// MiB returns a size in mebibytes, rounded up.
func MiB(bytes uint64) uint64 { return (bytes + 1<<20 - 1) >> 20 }

// less subtracts, down to 0.
func less(a, b uint64) uint64 { return a - min(a, b) }

// ShortError is returned for work that does not fit. Its fields are in bytes.
type ShortError struct {
	// Required is the free space that the work needs, including its margin.
	Required uint64
	// Free is the free space that no other work has claimed.
	Free uint64
}

// Error gives both sizes.
func (e *ShortError) Error() string {
	return fmt.Sprintf("it needs %d MiB, and %d MiB are free", MiB(e.Required), e.Free>>20)
}

// Budget is the space for the temporary work of one node. Its zero value has no limit, and neither
// has a file system that cannot report its size.
type Budget struct {
	// Usage reports the size of the volume and its free space.
	Usage func() (vfs.DiskUsage, error)
	// Stored returns the size of the state on the volume; may be nil.
	Stored func() uint64
	// Unclaimed returns the size of the temporary files that belong to no claim; may be nil.
	Unclaimed func() uint64
	// Blocked, if not nil, reports whether necessary work waits for space. The level is then at least Short.
	Blocked func() bool

	mu sync.Mutex
	// claimed and written are the sums over all claims; protected by mu.
	claimed, written uint64
	// sampled is the size of the temporary files at the last call of Measure, if the disk was low.
	sampled atomic.Uint64
	// level, reserve and spare are the results of that call.
	level          atomic.Uint32
	reserve, spare atomic.Uint64

	entries entryRoom
}

func (b *Budget) usage() (u vfs.DiskUsage, known bool) {
	if b.Usage == nil {
		return u, false
	}
	u, err := b.Usage()
	return u, err == nil && u.TotalBytes > 0
}

// Temporary returns the size of all temporary files.
func (b *Budget) Temporary() uint64 {
	b.mu.Lock()
	written := b.written
	b.mu.Unlock()
	if b.Unclaimed == nil {
		return written
	}
	return written + b.Unclaimed()
}

// Low reports whether less than the reserve is free.
func (b *Budget) Low() bool {
	u, known := b.usage()
	return known && u.AvailBytes < b.Reserve()
}

// Reserve returns the reserve as of the last Measure.
func (b *Budget) Reserve() uint64 { return max(b.reserve.Load(), minReserve) }

// Spare returns the free space beyond the reserve as of the last Measure, or 0 if it is unknown.
func (b *Budget) Spare() uint64 { return b.spare.Load() }

// Check returns a *ShortError unless the state can grow by size bytes without using the reserve.
func (b *Budget) Check(size uint64) error {
	u, known := b.usage()
	b.mu.Lock()
	defer b.mu.Unlock()
	if free, required := less(u.AvailBytes, b.claimed-b.written), size+b.Reserve(); known && free < required {
		return &ShortError{Required: required, Free: free}
	}
	return nil
}

// Claim returns an empty claim for work that must leave margin bytes free, or half of the free space if that is less.
func (b *Budget) Claim(margin uint64) *Claim { return &Claim{budget: b, margin: margin} }

// Claim is the space reserved for one piece of work.
type Claim struct {
	budget *Budget
	margin uint64
	// size and written are protected by the budget's mu. Invariant: written <= size.
	size, written uint64
}

// Resize reserves size bytes in all, or returns a *ShortError and changes nothing.
func (c *Claim) Resize(size uint64) error {
	b := c.budget
	u, known := b.usage()
	b.mu.Lock()
	defer b.mu.Unlock()
	size = max(size, c.written)
	promised := b.claimed - b.written - (c.size - c.written)
	free := less(min(u.AvailBytes, math.MaxInt64)+c.written, promised)
	if required := size + min(size, c.margin); known && free < required {
		return &ShortError{Required: required, Free: free}
	}
	c.set(size, c.written)
	return nil
}

// Squeezed reports whether the work has written files, and the volume has since filled up so far
// that they no longer fit.
func (c *Claim) Squeezed() bool {
	u, known := c.budget.usage()
	c.budget.mu.Lock()
	defer c.budget.mu.Unlock()
	return known && u.AvailBytes < min(c.written, c.margin)
}

// Wrote records that the work's files have reached a total size.
func (c *Claim) Wrote(total uint64) {
	c.budget.mu.Lock()
	defer c.budget.mu.Unlock()
	c.set(max(c.size, total), total)
}

// Trim gives back the space that has not been written.
func (c *Claim) Trim() {
	c.budget.mu.Lock()
	defer c.budget.mu.Unlock()
	c.set(c.written, c.written)
}

// Release empties the claim, after its files were deleted or became permanent.
func (c *Claim) Release() {
	c.budget.mu.Lock()
	defer c.budget.mu.Unlock()
	c.set(0, 0)
}

func (c *Claim) set(size, written uint64) {
	c.budget.claimed += size - c.size
	c.budget.written += written - c.written
	c.size, c.written = size, written
}

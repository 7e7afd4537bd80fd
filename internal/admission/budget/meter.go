package budget

import (
	"context"
	"errors"
	"math"
)

var (
	// ErrTooLarge refuses a response that the node could never build and send.
	ErrTooLarge = errors.New("budget: the response is too large")
	// ErrTooMuchWork refuses a write that would delay the other commands of its shard for too long.
	ErrTooMuchWork = errors.New("budget: the transaction reads too many keys")
	// ErrShort ends an attempt that needs more memory than is free. The attempt must have had no effect, because
	// Meter.Run repeats it.
	ErrShort = errors.New("budget: no memory is reserved for the response")
)

const (
	// FreeBytes is the size up to which a request or a response is covered by its call.
	FreeBytes = 4 << 10
	// smallResponse is the size up to which a response uses the budget for small ones.
	smallResponse = 256 << 10
)

// Meter reserves the memory of one response before it is built. It belongs to one goroutine. A nil Meter allows
// everything.
//
// Code that builds a response holds views and key locks, so it never waits for memory. It fails with ErrShort,
// and Run waits while nothing is held.
type Meter struct {
	small, large, cpu *Budget
	// copies is how many times the response is in memory on its way out.
	copies int64
	// most is the largest possible size. allowed is the size that the receiver has room for.
	most, allowed int64

	// used is the size so far, wanted the largest size asked for, and covered the size that grants cover.
	used, wanted, covered int64
	grants                []Grant
	from                  *Budget
	committed             bool
	// forLocks is set by LockMeter.
	forLocks bool
}

// Meter returns the meter of a response to a client, which is in memory so many times on its way out.
func (s *Set) Meter(copies int64) Meter {
	m := Meter{small: s.SmallResponses, large: s.Responses, cpu: s.CPU, copies: copies, most: math.MaxInt32, allowed: math.MaxInt64}
	if s.Responses != nil {
		m.most = min(m.most, s.Limits.LargestResponse/copies)
	}
	return m
}

// PeerMeter returns the meter of a response to a gateway that has room for allowed bytes. It has a budget of its
// own: with one for both roles, two nodes could fill theirs as gateways and then wait for each other.
func (s *Set) PeerMeter(allowed int64) Meter {
	m := s.Meter(2)
	m.small, m.large, m.allowed = nil, s.PeerResponses, allowed
	return m
}

// LockMeter returns the meter of a read whose result stays on the node. No response uses its budget, so a client that
// does not read cannot delay it. Small reads, such as that of one queue entry, never wait.
func (s *Set) LockMeter() Meter {
	m := s.Meter(2)
	m.small, m.large, m.copies, m.forLocks = nil, s.LockReads, 1, true
	return m
}

type meterKey struct{}

// WithMeter returns a context whose reads are charged to m.
func WithMeter(ctx context.Context, m *Meter) context.Context {
	return context.WithValue(ctx, meterKey{}, m)
}

// MeterOf returns the meter of ctx, or nil.
func MeterOf(ctx context.Context) *Meter {
	if m, _ := ctx.Value(meterKey{}).(*Meter); m != nil && !m.committed {
		return m
	}
	return nil
}

// Run calls attempt, and again after each ErrShort once there is room. It returns ErrShort only if the response
// exceeds the allowance of a PeerMeter.
func (m *Meter) Run(ctx context.Context, attempt func() error) error {
	for last := int64(0); ; {
		m.Restart()
		err := attempt()
		if m == nil || !errors.Is(err, ErrShort) || m.wanted > m.allowed {
			return err
		}
		// Doubling bounds the attempts at a response that is charged in many parts.
		last = min(max(m.wanted, 2*last), m.most)
		m.Release()
		g, err := m.budgetFor(last).Acquire(ctx, last*m.copies)
		if err != nil {
			return err
		}
		m.add(g, last)
	}
}

func (m *Meter) budgetFor(size int64) *Budget {
	if size <= smallResponse {
		return m.small
	}
	return m.large
}

func (m *Meter) add(g Grant, size int64) {
	m.grants, m.covered, m.from = append(m.grants, g), size, m.budgetFor(size)
}

// Expect reserves room for n more bytes without using it. It returns ErrShort or ErrTooLarge.
func (m *Meter) Expect(ctx context.Context, n int64) error {
	if m == nil {
		return nil
	}
	size := m.used + n
	m.wanted = max(m.wanted, size)
	switch {
	case size > m.most:
		return ErrTooLarge
	case size > m.allowed:
		return ErrShort
	case size <= max(m.covered, FreeBytes):
		return nil
	}
	b := m.budgetFor(size)
	if b != m.from {
		m.Release()
	}
	g, ok := b.TryAcquire(ctx, (size-m.covered)*m.copies)
	if !ok {
		return ErrShort
	}
	m.add(g, size)
	return nil
}

// Charge adds n bytes to the response, before they are allocated. Its errors are those of Expect.
func (m *Meter) Charge(ctx context.Context, n int64) error {
	err := m.Expect(ctx, n)
	if m != nil && err == nil {
		m.used += n
	}
	return err
}

// Restart forgets the charges of a discarded response, and keeps the reservation.
func (m *Meter) Restart() {
	if m != nil {
		m.used = 0
	}
}

// Commit hides the meter from MeterOf. The request has taken effect, so its response must not be refused.
func (m *Meter) Commit() {
	if m != nil {
		m.committed = true
	}
}

// Scan waits for a turn at CPU-heavy work.
func (m *Meter) Scan(ctx context.Context) (Grant, error) { return m.cpu.Acquire(ctx, 1) }

// Urgent reports whether a read serves a renewal or a release. The reads of a cross-shard transaction are urgent only for the CPU.
func (m *Meter) Urgent(ctx context.Context) bool { return m.forLocks && Urgent(ctx) }

// Room returns the bytes that are reserved and unused.
func (m *Meter) Room() int64 { return max(m.covered-m.used, 0) }

// Wanted returns the largest size that was charged or expected, with or without success.
func (m *Meter) Wanted() int64 { return m.wanted }

// Most returns the size above which a response is too large.
func (m *Meter) Most() int64 {
	if m == nil {
		return math.MaxInt64
	}
	return m.most
}

// Left returns how much the response can grow before it is too large.
func (m *Meter) Left() int64 { return m.most - m.used }

// Budget returns the budget of the reservation, or nil if there is none.
func (m *Meter) Budget() *Budget { return m.from }

// Release ends the reservation.
func (m *Meter) Release() {
	if m == nil {
		return
	}
	for i := range m.grants {
		m.grants[i].Release()
	}
	m.grants, m.covered, m.from = m.grants[:0], 0, nil
}

package budget

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func as(t *testing.T, user, conn string) context.Context {
	t.Helper()
	return WithClient(t.Context(), Client{User: user, Conn: conn})
}

// fill takes single units while there is room, and returns how many.
func fill(ctx context.Context, b *Budget) (n int) {
	for {
		if _, ok := b.TryAcquire(ctx, 1); !ok {
			return n
		}
		n++
	}
}

func TestStuckClientLeavesRoom(t *testing.T) {
	b := New(Config{Limit: 800, Urgent: 40})
	if n := fill(as(t, "", "a"), b); n != 600 {
		t.Errorf("one connection took %d of 800, want 600", n)
	}
	if n := fill(WithUrgent(as(t, "", "a")), b); n != 30 {
		t.Errorf("its urgent calls took %d of 40, want 30", n)
	}
	b = New(Config{Limit: 800})
	for i := range 100 {
		fill(as(t, "heavy", fmt.Sprint(i)), b)
	}
	if got := b.Usage().Heaviest; len(got) != 1 || got[0].Held != 700 || got[0].Client.String() != "heavy@0" {
		t.Errorf("heaviest: %v, want one user with 700", got)
	}
	if n := fill(as(t, "light", "x"), b); n != 75 {
		t.Errorf("a newcomer took %d, want 75", n)
	}
}

func TestTurnsAndOverflow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := New(Config{Limit: 1, Queue: 6})
		first, _ := b.TryAcquire(t.Context(), 1)
		events := make(chan string, 7)
		for _, c := range []Client{{"u", "1"}, {"u", "1"}, {"u", "1"}, {"u", "1"}, {"u", "2"}, {"v", "3"}, {"v", "3"}} {
			go func() {
				g, err := b.Acquire(WithClient(t.Context(), c), 1)
				if errors.Is(err, ErrExhausted) {
					events <- "-" + c.Conn
				} else {
					events <- " " + c.Conn
					g.Release()
				}
			}()
			synctest.Wait()
		}
		first.Release()
		got := ""
		for range cap(events) {
			got += <-events
		}
		if want := "-1 1 3 2 3 1 1"; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

func TestLargeRequestIsOvertakenOnlyBySmallOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := New(Config{Limit: 160, Queue: 1})
		held, _ := b.TryAcquire(as(t, "", "a"), 50)
		go func() { _, _ = b.Acquire(as(t, "", "large"), 1000) }()
		synctest.Wait()
		if n := fill(as(t, "", "b"), b); n != 10 {
			t.Errorf("%d units overtook, want 10", n)
		}
		held.Release()
		if u := b.Usage(); u.Used != 150 {
			t.Errorf("%+v, want 150 used", u)
		}
	})
}

func TestNothingLeaks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := New(Config{Limit: 100, Queue: 20})
		var wg sync.WaitGroup
		for i := range 40 {
			wg.Go(func() {
				for range 100 {
					ctx, cancel := context.WithTimeout(as(t, []string{"", "u", "v"}[i%3], fmt.Sprint(i%7)), rand.N[time.Duration](20))
					g, _ := b.Acquire(ctx, rand.Int64N(60))
					if u := b.Usage(); u.Used > 100 || u.Waiting > 20 || u.Used == 0 && u.Waiting > 0 {
						t.Errorf("%+v", u)
					}
					time.Sleep(rand.N[time.Duration](4))
					g.Shrink(5)
					g.Release()
					cancel()
				}
			})
		}
		wg.Wait()
		if p := &b.ordinary; p.used != 0 || p.queued+len(p.shares)+len(p.users)+len(p.waiting) != 0 {
			t.Errorf("left over: %+v", p)
		}
	})
}

func TestUncontendedGrantDoesNotAllocate(t *testing.T) {
	b, ctx := New(Config{Limit: 10}), as(t, "", "a")
	if n := testing.AllocsPerRun(100, func() {
		g, _ := b.Acquire(ctx, 1)
		g.Release()
	}); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

// Responses that grow in parts would deadlock if they waited while they hold memory.
func TestGrowingResponsesAllFinish(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewSet(Limits{Responses: 16 << 20})
		var wg sync.WaitGroup
		for i := range 20 {
			wg.Go(func() {
				m, ctx, attempts := s.Meter(2), as(t, "", fmt.Sprint(i%3)), 0
				defer m.Release()
				err := m.Run(ctx, func() (err error) {
					attempts++
					for part := 0; part < 128 && err == nil; part++ {
						time.Sleep(time.Millisecond)
						err = m.Charge(ctx, m.Most()/128)
					}
					return err
				})
				if more := m.Charge(ctx, 128); err != nil || attempts > 9 || !errors.Is(more, ErrTooLarge) {
					t.Errorf("%v after %d attempts, then %v", err, attempts, more)
				}
			})
		}
		wg.Wait()
	})
}

// A node with 1 GiB can send these responses, and did so before it had budgets.
func TestLargestResponses(t *testing.T) {
	for copies, size := range map[int64]int64{2: 409 << 20, 6: 136 << 20} {
		m := NewSet(Limits{Memory: 1 << 30}).Meter(copies)
		if err := m.Charge(t.Context(), size); err != nil {
			t.Errorf("%d bytes in %d copies: %v", size, copies, err)
		}
	}
}

package coalesce

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
)

type sized int

func (s sized) Size() int { return int(s) }

// sender keeps each batch open until it is full or gathered is closed, and in flight until its context ends.
type sender struct {
	ctx      context.Context
	stopped  error
	gathered chan struct{}
	sent     chan sent
}

type sent struct {
	commands int
	done     <-chan struct{}
}

func newSender(t *testing.T) *sender {
	t.Helper()
	return &sender{ctx: t.Context(), gathered: make(chan struct{}), sent: make(chan sent, 8)}
}

func (s *sender) Go(fn func(context.Context)) error {
	if s.stopped == nil {
		go fn(s.ctx)
	}
	return s.stopped
}

func (s *sender) Gather(_ context.Context, full <-chan struct{}) {
	select {
	case <-full:
	case <-s.gathered:
	}
}

func (s *sender) Send(ctx context.Context, commands []sized) {
	s.sent <- sent{len(commands), ctx.Done()}
	<-ctx.Done()
}

// sizes returns the numbers of commands in the batches that were sent since the last call, in ascending order.
func (s *sender) sizes() (sizes []int) {
	for synctest.Wait(); len(s.sent) > 0; {
		sizes = append(sizes, (<-s.sent).commands)
	}
	slices.Sort(sizes)
	return sizes
}

func add(t *testing.T, b *Batcher[string, sized], to string, s *sender, n int, size sized) Joined {
	t.Helper()
	joined, err := b.Add(to, s, n, func(int) sized { return size })
	if err != nil {
		t.Fatal(err)
	}
	return joined
}

func TestFullBatchesLeaveAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, s := new(Batcher[string, sized]), newSender(t)
		add(t, b, "count", s, MaxCommands-1, 1)
		add(t, b, "count", s, 3, 1)
		add(t, b, "bytes", s, 19, MaxCommandBytes)
		if got := s.sizes(); !slices.Equal(got, []int{16, MaxCommands}) {
			t.Errorf("the full batches have %v commands", got)
		}
		close(s.gathered)
		if got := s.sizes(); !slices.Equal(got, []int{2, 3}) {
			t.Errorf("the other batches have %v commands", got)
		}
	})
}

func TestCallEndsWithItsLastCaller(t *testing.T) {
	for _, abandoned := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			b, s := new(Batcher[string, sized]), newSender(t)
			first, second := add(t, b, "", s, 2, 1), add(t, b, "", s, 1, 1)
			close(s.gathered)
			call := <-s.sent
			cancelled := func() bool {
				select {
				case <-call.done:
					return true
				default:
					return false
				}
			}
			first.Leave(abandoned)
			if cancelled() {
				t.Error("the call was cancelled while a caller waited")
			}
			second.Leave(false)
			if cancelled() != abandoned {
				t.Errorf("abandoned %t, but cancelled %t", abandoned, cancelled())
			}
		})
	}
}

func TestStoppedSenderOpensNoBatch(t *testing.T) {
	b, s := new(Batcher[string, sized]), newSender(t)
	s.stopped = errors.New("stopped")
	joined, err := b.Add("", s, 1, func(int) sized { return 1 })
	if !errors.Is(err, s.stopped) || len(joined) > 0 || len(b.open) > 0 {
		t.Errorf("got %v, %d joined and %d open batches", err, len(joined), len(b.open))
	}
}

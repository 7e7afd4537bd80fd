package client

import (
	"testing"

	"github.com/latchkey-db/latchkey/fence"
)

func TestCandidatesTakeTurns(t *testing.T) {
	t.Parallel()
	c, ctx := dialOwned(t, startCluster(t, 1)[0]), t.Context()
	_, err := c.Elect("", "", 0, nil).Wait(ctx)
	wantError(t, err, ErrOption)

	changes := make(chan fence.Token, 1)
	a := c.Elect("e", "a", 0, func(token fence.Token) { changes <- token; panic("recovered") })
	first := <-changes
	b := c.Elect("e", "b", 0, nil)
	awaitKeys(t, c, "e", 2)
	if b.StepDown(); first == 0 || a.Token() != first || b.IsLeader() {
		t.Fatalf("the callback got %d, and the tokens are %d and %d", first, a.Token(), b.Token())
	}
	if a.StepDown(); a.IsLeader() || <-changes != 0 {
		t.Error("a leads after StepDown")
	}
	second, err := b.Wait(ctx)
	check(t, err)
	b.Close()
	third, err := a.Wait(ctx)
	check(t, err)
	if second <= first || third <= second || <-changes != third {
		t.Errorf("wrong changes for the tokens %d, %d and %d", first, second, third)
	}

	// The lease runs out before its timer fires, as after a pause.
	term, _ := a.current()
	term.life.mu.Lock()
	term.life.until = 0
	term.life.mu.Unlock()
	if a.Token() == third || <-changes != 0 || <-changes <= third {
		t.Error("no new term follows the expiry")
	}
	if check(t, c.Close(ctx)); a.IsLeader() || <-changes != 0 {
		t.Error("a leads after Close")
	}
	<-a.Done()
	wantError(t, a.Err(), ErrClosed)
}

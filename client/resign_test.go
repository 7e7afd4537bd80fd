package client

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/latchkey-db/latchkey/fence"
)

var termEndings = map[string]func(*Client, *Candidate){
	"step down":       func(_ *Client, cand *Candidate) { cand.StepDown() },
	"close candidate": func(_ *Client, cand *Candidate) { cand.Close() },
	"close client":    func(c *Client, _ *Candidate) { _ = c.Close(context.Background()) },
}

// newElectionFake returns a fake whose only sessions are those of elections.
func newElectionFake(t *testing.T) *fake {
	t.Helper()
	f := newFake(t)
	check(t, f.Close(t.Context()))
	f.revocations.Store(0)
	return f
}

// wantResignationAfter fails unless the leader resigns after exactly d.
func (f *fake) wantResignationAfter(t *testing.T, d time.Duration) {
	t.Helper()
	time.Sleep(d - time.Millisecond)
	if f.revocations.Load() > 0 {
		t.Errorf("the leader resigned before %v", d)
	}
	time.Sleep(2 * time.Millisecond)
	if f.revocations.Load() == 0 {
		t.Errorf("the leader has not resigned after %v", d)
	}
}

func TestCandidateResignsAfterItsCallback(t *testing.T) {
	for name, end := range termEndings {
		for _, stopping := range []time.Duration{fakeTTL - time.Second, fakeTTL + time.Second} {
			t.Run(name+"/"+stopping.String(), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					f := newElectionFake(t)
					cand := f.c.Elect("e", "", fakeTTL, func(token fence.Token) {
						if token == 0 {
							time.Sleep(stopping)
						}
					})
					synctest.Wait()
					term, _ := cand.current()
					leaseEnd := term.life.deadline()
					go func() {
						end(f.c, cand)
						if name != "step down" && f.revocations.Load() == 0 {
							t.Error("Close returned before the resignation")
						}
					}()
					if synctest.Wait(); cand.IsLeader() {
						t.Error("the candidate still has a token")
					}
					f.wantResignationAfter(t, min(stopping, fakeTTL))
					if term.life.deadline() < leaseEnd+fakeTTL/2 {
						t.Error("the lease was not renewed while the work stopped")
					}
					cand.Close()
					<-cand.Done()
				})
			})
		}
	}
}

func TestCallbackEndsItsOwnTerm(t *testing.T) {
	for name, end := range termEndings {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f, self := newElectionFake(t), make(chan *Candidate, 1)
				cand := f.c.Elect("e", "", fakeTTL, func(token fence.Token) {
					if token != 0 {
						end(f.c, <-self)
					}
					time.Sleep(time.Second)
				})
				self <- cand
				f.wantResignationAfter(t, 2*time.Second)
				self <- cand // for a second term
				cand.Close()
				<-cand.Done()
			})
		})
	}
}

func TestLeaderWaitsForAnotherCandidate(t *testing.T) {
	for _, name := range []string{"close candidate", "close client"} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				outer, inner := newElectionFake(t), newElectionFake(t)
				cand := inner.c.Elect("inner", "", fakeTTL, func(fence.Token) { time.Sleep(time.Second) })
				synctest.Wait()
				check(t, outer.c.Lead(t.Context(), "outer", "", fakeTTL, func(context.Context, fence.Token) error {
					if termEndings[name](inner.c, cand); inner.revocations.Load() == 0 {
						t.Error("Close returned before the resignation")
					}
					return nil
				}))
			})
		})
	}
}

func TestClosingTheClientLetsLeadStop(t *testing.T) {
	for name, closeClient := range map[string]func(context.Context, *Client){
		"from the work": func(ctx context.Context, c *Client) { _ = c.Close(ctx) },
		"from outside":  func(ctx context.Context, c *Client) { go func() { _ = c.Close(ctx) }() },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f, result := newElectionFake(t), make(chan error)
				go func() {
					result <- f.c.Lead(t.Context(), "e", "", fakeTTL, func(ctx context.Context, _ fence.Token) error {
						closeClient(ctx, f.c)
						<-ctx.Done()
						time.Sleep(fakeTTL / 2)
						return nil
					})
				}()
				f.wantResignationAfter(t, fakeTTL/2)
				wantError(t, <-result, ErrClosed)
			})
		})
	}
}

package client

import (
	"cmp"
	"context"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/latchkey-db/latchkey/fence"
	"github.com/latchkey-db/latchkey/internal/base/etcdlog"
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
		for _, stopping := range []time.Duration{fakeTTL - time.Second, 3 * fakeTTL} {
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
						if name != "step down" && (f.revocations.Load() > 0) != (stopping < fakeTTL) {
							t.Error("Close did not wait for the resignation for one TTL")
						}
					}()
					if synctest.Wait(); cand.IsLeader() {
						t.Error("the candidate still has a token")
					}
					f.wantResignationAfter(t, stopping)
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
				if got := f.revocations.Load(); got != 1 {
					t.Errorf("got %d revocations, and clientv3 logs a warning for each after the first", got)
				}
			})
		})
	}
}

// blockForms run work under a lock, and return the result of the call.
var blockForms = map[string]func(*fake, func(context.Context, fence.Token) error) error{
	"Do": func(f *fake, work func(context.Context, fence.Token) error) error {
		return f.c.Do(context.Background(), "a", work)
	},
	"Lead": func(f *fake, work func(context.Context, fence.Token) error) error {
		return f.c.Lead(context.Background(), "e", "", fakeTTL, work)
	},
}

// The work waits for the goroutine that closes the client, which the client cannot see.
func TestCloseGivesUpButKeepsTheLock(t *testing.T) {
	for name, form := range blockForms {
		for _, deadline := range []time.Duration{0, time.Second, 2 * fakeTTL} {
			t.Run(name+"/"+deadline.String(), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					f, result, closed := newElectionFake(t), make(chan error), make(chan struct{})
					go func() {
						result <- form(f, func(ctx context.Context, _ fence.Token) error {
							<-closed
							wantError(t, context.Cause(ctx), ErrClosed)
							time.Sleep(3 * fakeTTL)
							return nil
						})
					}()
					synctest.Wait()
					ctx, cancel := context.WithTimeout(t.Context(), deadline)
					defer cancel()
					if deadline == 0 {
						ctx = t.Context()
					}
					began := time.Now()
					wantError(t, f.c.Close(ctx), context.DeadlineExceeded)
					if took := time.Since(began); took != cmp.Or(deadline, fakeTTL) {
						t.Errorf("Close took %v", took)
					}
					close(closed)
					f.wantResignationAfter(t, 3*fakeTTL)
					wantError(t, <-result, ErrClosed)
				})
			})
		}
	}
}

func TestBlocksThatBothCloseDoNotWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, began := newElectionFake(t), time.Now()
		var blocks sync.WaitGroup
		for _, form := range blockForms {
			blocks.Go(func() {
				wantError(t, form(f, func(context.Context, fence.Token) error {
					time.Sleep(time.Second)
					check(t, f.c.Close(t.Context()))
					return nil
				}), ErrClosed)
			})
		}
		if blocks.Wait(); time.Since(began) != time.Second {
			t.Errorf("the blocks took %v", time.Since(began))
		}
	})
}

func TestExpiryAfterACloseIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newElectionFake(t)
		wantError(t, f.c.Do(t.Context(), "a", func(ctx context.Context, _ fence.Token) error {
			check(t, f.c.Close(ctx))
			f.suspend()
			return nil
		}), ErrExpired)
	})
}

func TestClosedClientKeepsTheMinimumOfABlock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newElectionFake(t)
		go func() {
			_ = f.c.Do(t.Context(), "a", func(context.Context, fence.Token) error { return f.c.Close(t.Context()) }, HoldAtLeast(2*fakeTTL))
		}()
		f.wantResignationAfter(t, 2*fakeTTL)
	})
}

func TestClosingTheClientDoesNotResignWithoutACallback(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newElectionFake(t)
		cand := f.c.Elect("e", "", fakeTTL, nil)
		synctest.Wait()
		check(t, f.c.Close(t.Context()))
		<-cand.Done()
		if cand.IsLeader() {
			t.Error("the candidate still has a token")
		}
		time.AfterFunc(time.Second, cand.Close)
		f.wantResignationAfter(t, time.Second)
	})
}

func TestSlowBlockIsLoggedOncePerTTL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newElectionFake(t)
		var log strings.Builder
		f.c.etcd.WithLogger(etcdlog.New(slog.New(slog.NewTextHandler(&log, nil)))) //nolint:staticcheck // the fake has no Config
		wantError(t, f.c.Do(t.Context(), "a", func(ctx context.Context, _ fence.Token) error {
			time.Sleep(2 * fakeTTL)
			check(t, f.c.Close(ctx))
			time.Sleep(3*fakeTTL + time.Second)
			return nil
		}), ErrClosed)
		synctest.Sleep(2 * fakeTTL)
		if got := strings.Count(log.String(), "the work has not stopped"); got != 3 {
			t.Errorf("got %d warnings, want 3:\n%s", got, &log)
		}
	})
}

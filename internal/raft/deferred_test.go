package raft

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// add submits a command and returns a channel for its outcome.
func (nd *testNode) add(t *testing.T, p Proposal) <-chan error {
	t.Helper()
	p.Kind, p.Payload, p.Writes = kindAdd, []byte("x"), Writes{Spans: []keys.Span{keys.Point([]byte("x"))}}
	settled := make(chan error, 1)
	if err := nd.r.SubmitLater(p, nil, func(_ any, err error) { settled <- err }); err != nil {
		t.Fatal(err)
	}
	return settled
}

// A deferred command shares the entry of the next urgent one, or is proposed alone at its deadline, with or without
// revisions.
func TestPatientCommandGoesWithTheNext(t *testing.T) {
	for name, numbers := range map[string]int{"without numbers": 0, "with numbers": 1} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newOrderedCluster(t, 1)
				defer c.close()
				nd, _ := c.leader(0)
				if err := <-nd.add(t, Proposal{Revisions: numbers}); err != nil {
					t.Fatal(err)
				}
				index := nd.r.Applied()
				first, second := nd.add(t, Proposal{Revisions: numbers, Patience: BehindOthers}), nd.add(t, Proposal{Revisions: numbers, Patience: BehindOthers})
				synctest.Wait()
				if now := nd.r.Applied(); now != index {
					t.Fatalf("%d entries for commands that wait", now-index)
				}
				began := time.Now()
				for _, settled := range []<-chan error{nd.add(t, Proposal{Revisions: numbers}), first, second} {
					if err := <-settled; err != nil {
						t.Fatal(err)
					}
				}
				if now := nd.r.Applied(); now != index+1 || time.Since(began) != 0 {
					t.Fatalf("%d entries after %v", now-index, time.Since(began))
				}
				for batch, want := range map[time.Duration]time.Duration{
					0: minBehindOthers, time.Millisecond: deferBatches * time.Millisecond, time.Second: maxDeferDelay,
				} {
					nd.r.mu.Lock()
					nd.r.batchLatency = batch
					nd.r.mu.Unlock()
					began := time.Now()
					if err := <-nd.add(t, Proposal{Revisions: numbers, Patience: BehindOthers}); err != nil {
						t.Fatal(err)
					}
					if took := time.Since(began); took != want {
						t.Fatalf("where batches take %v, a command with none to go with took %v", batch, took)
					}
				}
			})
		})
	}
}

// A command that is still deferred when the term ends never applies, and its caller gets ErrNotLeader.
func TestPatientCommandOfADeposedLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		a, _ := c.leader(0)
		settled := a.add(t, Proposal{Patience: BehindOthers})
		a.r.stepDown(ErrNotLeader)
		if err := <-settled; err != ErrNotLeader { //nolint:errorlint // as it is told
			t.Fatal(err)
		}
	})
}

// An Unawaited command shares the next command's entry. If none arrives or it is hurried, it is proposed alone, and
// fewer later ones are deferred. A deferred command fails when the term ends.
func TestUnawaitedCommands(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		defer c.close()
		a, _ := c.leader(0)
		outcomes := make(chan error, 100)
		submit := func(p Patience) {
			t.Helper()
			err := a.r.SubmitLater(Proposal{Kind: kindAdd, Payload: []byte("x"), Patience: p}, nil, func(_ any, err error) { outcomes <- err })
			if err != nil {
				t.Fatal(err)
			}
		}
		index := uint64(0)
		// settled checks that so many commands apply, in one entry each or together, and how many wait before if that is not -1.
		settled := func(commands, entries uint64, waiting int) {
			t.Helper()
			a.r.mu.Lock()
			waits := 0
			for _, c := range a.r.queue {
				if c.unawaited() {
					waits++
				}
			}
			a.r.mu.Unlock()
			if waiting >= 0 && waits != waiting {
				t.Fatalf("%d commands wait, expected %d", waits, waiting)
			}
			for range commands {
				if err := <-outcomes; err != nil {
					t.Fatal(err)
				}
			}
			if got := a.r.Applied() - index; got != entries {
				t.Fatalf("%d commands are in %d entries, expected %d", commands, got, entries)
			}
			index += entries
		}
		a.r.mu.Lock()
		a.r.batchLatency = time.Millisecond
		a.r.mu.Unlock()
		index = a.r.Applied()
		submit(Unawaited)
		submit(Unawaited)
		synctest.Wait()
		time.Sleep(time.Millisecond)
		if got := a.r.Applied(); got != index {
			t.Fatalf("%d entries, before anything goes with what may wait", got-index)
		}
		submit(NoPatience)
		settled(3, 1, -1)
		for misses := range 3 {
			submit(Unawaited)
			settled(1, 1, 1)
			for range 2 << misses {
				submit(Unawaited)
				settled(1, 1, 0)
			}
		}
		submit(Unawaited)
		a.r.Hurry()
		settled(1, 1, 0)
		for range 16 {
			submit(Unawaited)
			settled(1, 1, 0)
		}
		a.r.Hurry()
		submit(Unawaited)
		settled(1, 1, 0)
		submit(Unawaited)
		a.r.stepDown(ErrNotLeader)
		if err := <-outcomes; !errors.Is(err, ErrNotLeader) {
			t.Errorf("at the end of the term: %v", err)
		}
	})
}

// A deferred command is proposed even if its deadline passes between any two of the proposer's clock reads.
func TestDeadlinePassesBetweenClockReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newOrderedCluster(t, 1)
		defer c.close()
		nd, _ := c.leader(0)
		for revisions := range 2 {
			for before := range 6 {
				synctest.Wait()
				reads := 0
				nd.r.mu.Lock()
				nd.r.now = func() time.Time {
					if reads++; reads <= before {
						return time.Now()
					}
					return time.Now().Add(maxDeferDelay)
				}
				nd.r.mu.Unlock()
				select {
				case err := <-nd.add(t, Proposal{Revisions: revisions, Patience: BehindOthers}):
					if err != nil {
						t.Fatal(err)
					}
				case <-time.After(2 * maxDeferDelay):
					t.Errorf("a command with %d revisions stayed queued when its deadline passed after clock read %d", revisions, before)
					nd.r.wake()
				}
			}
		}
	})
}

package reshard

import (
	"fmt"
	"strings"
	"testing"
)

// This file checks an abstract model of the cutover in every state. Two reshards in a row replace the same
// two sources by two targets each. Every source has a position on every target.
//
// A command that was sent stays deliverable for ever, which covers delays, duplicates and unknown outcomes.
// A crash of any node stops its part for some time; the worker's may also stop for good. Commands apply
// atomically, in one log per shard. internal/test/sim runs the real code through the same cases.

const (
	modelReshards = 2
	modelSources  = 2
	modelTargets  = 2
	// modelWrites bounds the writes that each source takes.
	modelWrites = 1
)

type outcome uint8

const (
	unstarted outcome = iota
	running
	committed
	aborted
)

type modelSource struct {
	frozen bool
	// seen is the highest reshard applied, counted from 1.
	seen   uint8
	writes uint8
}

type modelTarget struct {
	sealed, active, written bool
}

type modelReshard struct {
	record outcome
	// froze says that the worker has seen a source frozen, and read that it had copied writes.
	froze  [modelSources]bool
	copied [modelSources]uint8
	// sealSent and commitSent are the worker's progress. It sends its Freezes once the record exists.
	sealSent, commitSent bool
	targets              [modelTargets]modelTarget
}

type modelState struct {
	sources  [modelSources]modelSource
	reshards [modelReshards]modelReshard
}

// flaw names a rule that a model leaves out.
type flaw string

const (
	noFlaw            flaw = ""
	thawOnTimer       flaw = "a source thaws without a recorded abort"
	thawAnyFreeze     flaw = "a thaw undoes any freeze"
	refreeze          flaw = "a late freeze applies to a frozen source"
	trustAnyFreeze    flaw = "the worker takes another reshard's freeze for its own"
	commitAfterAbort  flaw = "a commit applies after the abort"
	abortAfterCommit  flaw = "an abort applies after the commit"
	commitBeforeSeal  flaw = "the worker commits before every seal has applied"
	activateWhenFull  flaw = "a target activates without a recorded commit"
	readWithoutCheck  flaw = "a frozen source serves reads"
	onlyWorkerSettles flaw = "only the worker activates and thaws"
)

// move is a transition. Those that are not vital may never happen: clients stop, commands are lost, and the
// worker dies.
type move struct {
	name  string
	vital bool
	to    modelState
}

func (f flaw) moves(s modelState) (moves []move) {
	add := func(vital bool, change func(*modelState), format string, args ...any) {
		next := s
		if change(&next); next != s {
			moves = append(moves, move{fmt.Sprintf(format, args...), vital, next})
		}
	}
	for i, source := range s.sources {
		if !source.frozen && source.writes < modelWrites {
			add(false, func(s *modelState) { s.sources[i].writes++ }, "write at source %d", i)
		}
	}
	for m, r := range s.reshards {
		record := func(o outcome) func(*modelState) { return func(s *modelState) { s.reshards[m].record = o } }
		if r.record == unstarted {
			if m == 0 || s.reshards[m-1].record == aborted {
				add(false, record(running), "Start(%d)", m+1)
			}
			continue
		}
		if r.record == running || r.record == committed && f == abortAfterCommit {
			add(true, record(aborted), "Abort(%d)", m+1)
		}
		if r.commitSent && (r.record == running || f == commitAfterAbort) {
			add(false, record(committed), "Commit(%d)", m+1)
		}
		f.sourceMoves(s, m, add)
		f.targetMoves(s, m, add)
	}
	return moves
}

type addMove func(vital bool, change func(*modelState), format string, args ...any)

func (f flaw) sourceMoves(s modelState, m int, add addMove) {
	r, id := s.reshards[m], uint8(m+1)
	for i, source := range s.sources {
		if !source.frozen && id > source.seen || source.frozen && f == refreeze {
			add(false, func(s *modelState) { s.sources[i].frozen, s.sources[i].seen = true, id }, "Freeze(%d) at source %d", id, i)
		}
		if !source.frozen {
			continue
		}
		if (r.record == aborted || f == thawOnTimer) && (source.seen == id || f == thawAnyFreeze) {
			add(f != onlyWorkerSettles, func(s *modelState) { s.sources[i].frozen = false }, "Thaw(%d) at source %d", id, i)
		}
		// The worker's replica may lag, so it can act on this at any later time.
		if !r.froze[i] && (source.seen == id || f == trustAnyFreeze) {
			add(false, func(s *modelState) { s.reshards[m].froze[i], s.reshards[m].copied[i] = true, source.writes }, "worker %d reads source %d", id, i)
		}
	}
}

func (f flaw) targetMoves(s modelState, m int, add addMove) {
	r, sealed := s.reshards[m], true
	if r.froze == [modelSources]bool{true, true} {
		add(false, func(s *modelState) { s.reshards[m].sealSent = true }, "worker %d sends the seals", m+1)
	}
	for i, t := range r.targets {
		sealed = sealed && t.sealed
		if r.sealSent {
			add(false, func(s *modelState) { s.reshards[m].targets[i].sealed = true }, "Seal(%d) at target %d", m+1, i)
		}
		if t.sealed && (r.record == committed || f == activateWhenFull) {
			add(f != onlyWorkerSettles, func(s *modelState) { s.reshards[m].targets[i].active = true }, "Activate(%d) at target %d", m+1, i)
		}
		if t.active {
			add(false, func(s *modelState) { s.reshards[m].targets[i].written = true }, "write at target %d of %d", i, m+1)
		}
	}
	if sealed || r.sealSent && f == commitBeforeSeal {
		add(false, func(s *modelState) { s.reshards[m].commitSent = true }, "worker %d sends the commit", m+1)
	}
}

// judge returns what is wrong in a state, and whether every position is served.
func (f flaw) judge(s modelState) (violation string, served bool) {
	served = true
	for i, source := range s.sources {
		for j := range modelTargets {
			servers := 0
			if !source.frozen {
				servers++
			}
			for _, r := range s.reshards {
				switch t := r.targets[j]; {
				case !t.active:
					continue
				case r.copied[i] != source.writes:
					return "an acknowledged write is lost", false
				case t.written && f == readWithoutCheck:
					return "a read at the source misses a write", false
				}
				servers++
			}
			if servers > 1 {
				return "two shards serve one position", false
			}
			served = served && servers == 1
		}
	}
	return "", served
}

// explore visits every state. It returns a shortest trace to a violation, or "".
func (f flaw) explore() (states int, trace string) {
	type origin struct {
		from modelState
		by   string
	}
	origins, recovers := map[modelState]origin{{}: {}}, make(map[modelState]bool)
	var canRecover func(s modelState) bool
	canRecover = func(s modelState) bool { // vital moves form no cycle
		ok, known := recovers[s]
		if !known {
			_, ok = f.judge(s)
			for _, m := range f.moves(s) {
				ok = ok || m.vital && canRecover(m.to)
			}
			recovers[s] = ok
		}
		return ok
	}
	for queue := []modelState{{}}; len(queue) > 0; queue = queue[1:] {
		s := queue[0]
		violation, _ := f.judge(s)
		if violation == "" && !canRecover(s) {
			violation = "a position stays unavailable if the worker dies"
		}
		if violation != "" {
			steps := []string{violation}
			for ; origins[s].by != ""; s = origins[s].from {
				steps = append([]string{origins[s].by}, steps...)
			}
			return len(origins), strings.Join(steps, "; ")
		}
		for _, m := range f.moves(s) {
			if _, seen := origins[m.to]; !seen {
				origins[m.to], queue = origin{s, m.name}, append(queue, m.to)
			}
		}
	}
	return len(origins), ""
}

func TestCutoverModel(t *testing.T) {
	states, trace := noFlaw.explore()
	if trace != "" {
		t.Fatal(trace)
	}
	t.Logf("%d states", states)
}

// The model finds a violation without any one of its rules.
func TestCutoverModelNeedsEachRule(t *testing.T) {
	for _, f := range []flaw{
		thawOnTimer, thawAnyFreeze, refreeze, trustAnyFreeze, commitAfterAbort, abortAfterCommit, commitBeforeSeal,
		activateWhenFull, readWithoutCheck, onlyWorkerSettles,
	} {
		if _, trace := f.explore(); trace == "" {
			t.Errorf("no violation if %s", f)
		} else {
			t.Logf("%s: %s", f, trace)
		}
	}
}

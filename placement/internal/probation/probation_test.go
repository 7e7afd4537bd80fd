package probation

import (
	"testing"
	"time"
)

func TestProbation(t *testing.T) {
	terms := Terms{Initial: 2, First: 5, Max: 30, Forgive: 100}
	var p Probation
	for _, want := range []time.Duration{2, 5, 10, 20, 30, 30} {
		p.Serve(terms, 1)
		p.Restart()
		p.Serve(terms, want-1)
		if p.Left(terms) != 1 || p.Over(terms) {
			t.Errorf("%v of %v are left, want 1ns", p.Left(terms), want)
		}
		p.Fail()
	}
	for range 100 {
		p.Fail()
	}
	if left := p.Left(terms); left != terms.Max {
		t.Errorf("%v are left after many failures", left)
	}
	p.Serve(terms, terms.Forgive)
	if !p.Over(terms) || p.Failures() != 0 {
		t.Errorf("not forgiven: %+v", p)
	}
}

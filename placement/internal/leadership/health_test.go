package leadership

import "testing"

func (h *history) observeFor(elections int, epoch int64) {
	for range elections * rounds {
		h.observe(epoch, testElection)
	}
}

func TestProbationDoublesAndIsForgiven(t *testing.T) {
	var h history
	restart := func(want int) {
		t.Helper()
		elections := 0
		for epoch := h.epoch + 1; !h.trusted(epoch, testElection); elections++ {
			h.observeFor(1, epoch)
		}
		if elections != want {
			t.Errorf("trusted after %d election timeouts, want %d", elections, want)
		}
	}
	for _, want := range []int{2, 10, 20, 40, 80, 160, 320, 640, 640} {
		restart(want)
	}
	h.observeFor(1800, h.epoch)
	restart(10)
}

func TestOutageIsOneRelapseAndALostReportNone(t *testing.T) {
	var h history
	h.observeFor(2, 1)
	h.observeFor(1, 0)
	if h.trusted(0, testElection) || !h.trusted(1, testElection) {
		t.Errorf("after a lost report: %+v", h)
	}
	h.observeFor(100, 0)
	h.observeFor(1, 1)
	if h.trusted(1, testElection) || h.trust.Failures() != 1 {
		t.Errorf("after an outage: %+v", h)
	}
}

func TestTakingOverEndsTheBackoff(t *testing.T) {
	p := NewPolicy(Config{})
	p.offered(1, false)
	p.offered(1, false)
	if left := p.histories[1].declined.Left(declineTerms); left != 2*declineTerms.First {
		t.Errorf("the backoff is %v after two failures", left)
	}
	p.offered(1, true)
	if !p.histories[1].declined.Over(declineTerms) {
		t.Error("a node that took over is still skipped")
	}
}

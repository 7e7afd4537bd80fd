package leadership

import "testing"

func TestProbationDoublesAndIsForgiven(t *testing.T) {
	var s standing
	restart := func(want int) {
		t.Helper()
		polls := 1
		for s = s.polled(s.epoch + 1); !s.trusted(); polls++ {
			s = s.polled(s.epoch)
		}
		if polls != want {
			t.Errorf("trusted after %d polls, want %d", polls, want)
		}
	}
	for _, want := range []int{2, 10, 20, 40, 80, 160, 320, 640, 640} {
		restart(want)
	}
	for range forgiveAfter {
		s = s.polled(s.epoch)
	}
	restart(10)
}

func TestOutageIsOneRelapseAndALostPollNone(t *testing.T) {
	s := standing{}.polled(1).polled(1).polled(0)
	if s.trusted() || !s.polled(1).trusted() {
		t.Errorf("after a lost poll: %+v", s)
	}
	for range 100 {
		s = s.polled(0)
	}
	if s = s.polled(1); s.trusted() || s.relapses != 1 {
		t.Errorf("after an outage: %+v", s)
	}
}

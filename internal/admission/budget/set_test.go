package budget

import (
	"math"
	"testing"
)

// sizes returns the limit of each budget, and the largest response.
func sizes(l Limits) map[string]int64 {
	s := NewSet(l)
	all := map[string]int64{"largest": new(s.Meter(2)).Most()}
	for _, u := range s.Snapshot() {
		all[u.Name] = u.Limit
	}
	return all
}

func TestWorkInFlightFollowsTheCores(t *testing.T) {
	small, large := sizes(Limits{Memory: 1 << 30, Cores: 2}), sizes(Limits{Memory: 4 << 30, Cores: 2})
	manyCores, oneCore := sizes(Limits{Memory: 4 << 30, Cores: 64}), sizes(Limits{Memory: 1 << 30, Cores: 1})
	for _, name := range []string{"requests", "responses", "small_responses", "peer_responses", "lock_reads", "events", "calls"} {
		if want := small[name]; want == 0 || large[name] != want || oneCore[name] != want || manyCores[name] != 4*want {
			t.Errorf("%s: %d, with more memory %d, with one core %d, with more of both %d", name, want, large[name], oneCore[name], manyCores[name])
		}
	}
	// These refuse instead of queueing, so a lower limit would break programs.
	for _, name := range []string{"largest", "streams", "lock_waiters", "lock_queues", "leaderless_calls"} {
		if large[name] <= 3*small[name] || large[name] != manyCores[name] {
			t.Errorf("%s: %d, with more memory %d, with more of both %d", name, small[name], large[name], manyCores[name])
		}
	}
	if got := sizes(Limits{Memory: 4 << 30, Cores: 2, Responses: 1 << 30}); got["responses"] != 1<<30 {
		t.Errorf("a flag does not override the default: %v", got)
	}
}

// An overflow would show as a budget that shrinks.
func TestDefaultsGrowWithTheMachine(t *testing.T) {
	var smaller map[string]int64
	for _, l := range []Limits{
		{Memory: 4 << 30, Cores: 2, Files: 1024},
		{Memory: 1 << 40, Cores: 64, Files: 1 << 20},
		{Memory: 1 << 40, Cores: 256, Files: math.MaxInt32},
		{Memory: 32 << 40, Cores: 2048, Files: math.MaxInt32},
	} {
		got := sizes(l)
		got["connections"] = l.withDefaults().Connections
		for name, size := range got {
			if size <= 0 || size < smaller[name] {
				t.Errorf("%s is %d with %+v, and %d on a smaller machine", name, size, l, smaller[name])
			}
		}
		if bytes := got["requests"] + got["responses"] + got["events"] + got["lock_queues"]; bytes > l.Memory*3/4 {
			t.Errorf("the budgets admit %d bytes with %+v", bytes, l)
		}
		smaller = got
	}
}

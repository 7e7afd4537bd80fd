package job

import (
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/cmd/command/job/watchdog"
)

func TestOrigins(t *testing.T) {
	const all, outside, none = watchdog.RelayToAll, watchdog.RelayOutsideGroup, watchdog.RelayToNone
	for name, tc := range map[string]struct {
		// events are reports of SIGTERM, replies of the canary and delays. The first reply is to the ping of watch.
		events string
		want   []watchdog.Kind
	}{
		"the owner alone":           {"reply owner 100ms reply", []watchdog.Kind{all}},
		"the executable":            {"reply owner watchdog 100ms reply", []watchdog.Kind{all}},
		"the group":                 {"reply canary owner 100ms", []watchdog.Kind{outside}},
		"every process":             {"reply owner 50ms watchdog 49ms canary 1ms", []watchdog.Kind{none}},
		"the owner, then the group": {"reply owner 1ms owner canary 100ms", []watchdog.Kind{outside}},
		"two signals":               {"reply owner canary 100ms owner 100ms reply", []watchdog.Kind{outside, all}},
		"only the helpers":          {"reply canary watchdog 100ms owner 100ms reply", []watchdog.Kind{all}},
		"before the command":        {"owner canary watchdog reply 100ms reply", []watchdog.Kind{all}},
		"long before the command":   {"waiting owner canary reply 100ms", []watchdog.Kind{all}},
		"just after the start":      {"owner canary reply 100ms", []watchdog.Kind{outside}},
		"a slow canary":             {"reply owner 100ms 900ms canary", []watchdog.Kind{outside}},
		"a slow owner":              {"reply owner 5s 1ms canary", []watchdog.Kind{outside}},
		"an undecided signal":       {"reply owner 100ms 999ms", nil},
		"a stopped canary":          {"reply owner 100ms 1s", []watchdog.Kind{all}},
		"a dead canary":             {"reply owner exit 100ms", []watchdog.Kind{all}},
	} {
		var (
			o   origins
			now time.Time
			got []watchdog.Kind
		)
		o.watch(func() {})
		for event := range strings.FieldsSeq(tc.events) {
			switch event {
			case "owner":
				o.fromOwner(syscall.SIGTERM, now)
			case "watchdog":
				o.fromWatchdog(syscall.SIGTERM, now)
			case "waiting":
				o.beforeStart = append(o.beforeStart, syscall.SIGTERM)
			case "canary":
				o.fromCanary(syscall.SIGTERM, true, now)
			case "reply", "exit":
				o.fromCanary(0, event == "reply", now)
			default:
				delay, err := time.ParseDuration(event)
				if err != nil {
					t.Fatal(err)
				}
				now = now.Add(delay)
			}
			for _, d := range o.decide(now) {
				got = append(got, d.order)
			}
		}
		if !slices.Equal(got, tc.want) {
			t.Errorf("%s: got %v, want %v", name, got, tc.want)
		}
	}
}

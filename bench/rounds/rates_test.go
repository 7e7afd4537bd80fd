package main

import (
	"io"
	"strings"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/bench/internal/rig"
)

// One slow round in three sets the p99, which a median of the rounds would hide. A failed round does not count.
func TestRoundsArePooled(t *testing.T) {
	p := page{groups: []group{openLoop("grpc")}, servers: []server{{name: "a"}}}
	for _, ms := range []int{1, 1, 20, 500} {
		trial := rig.Trial{Rate: 100, Elapsed: time.Second, Late: ms / 20 * 100, Usage: rig.Usage{ServerCPU: time.Second, Ticks: 200, StolenTicks: 4}}
		for range 100 {
			trial.Times.Add(time.Duration(ms) * time.Millisecond)
		}
		p.report.Samples = append(p.report.Samples, sample{Figure: "open-loop-grpc", Server: "a", Trials: []rig.Trial{trial}})
	}
	p.report.Samples[3].Failed = "killed"
	if text, want := p.markdown(""), "| a | 100 | 100 | 3 | 1.00 | 20.00 | 33.33% | 10000 | 0 | 2.0% | 0 |\n"; !strings.Contains(text, want) {
		t.Errorf("no %q in\n%s", want, text)
	}
	if bars := p.chart(p.groups[0].figures[0]).Bars; len(bars) != 1 || bars[0].Middle != 20 {
		t.Errorf("the chart has %+v", bars)
	}
}

func TestRatesByServer(t *testing.T) {
	o, err := parse(strings.Fields("-rates a=1,2 -rates 3 a=x b=y"), io.Discard)
	if err != nil || o.rates.of("a") != "1,2" || o.rates.of("b") != "3" || o.rates.check(o.servers) != nil {
		t.Fatalf("rates are %v, %v", o.rates, err)
	}
	if o.rates.check(o.servers[1:]) == nil || o.rates.set("a=") == nil {
		t.Error("accepted an unknown server or an empty list")
	}
}

func TestLeadersSettle(t *testing.T) {
	for _, c := range []struct {
		flags  string
		n1, n2 int
		want   bool
	}{
		{"", 2, 1, true},
		{"", 3, 0, false},
		{"", 1, 1, false},
		{"--preferred-leaders=node=n1,node=n2", 3, 0, true},
		{"--preferred-leaders node=n1", 2, 1, false},
		{"--preferred-leaders=node=n2", 0, 3, false}, // the oracle has not moved yet
	} {
		l := layoutOf(strings.Fields("latchkey --initial-splits a,b " + c.flags))
		if l.settled([]leadership{{"n1", c.n1, true}, {"n2", c.n2, false}}) != c.want {
			t.Errorf("wrong result for %+v", c)
		}
	}
}

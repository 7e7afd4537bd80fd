package main

import (
	"strings"
	"testing"
)

func scraped(pages ...string) series {
	s := make(series)
	for _, page := range pages {
		s.add(page)
	}
	return s
}

func TestChecksOfTheLoad(t *testing.T) {
	const (
		first   = `latchkey_shard_writes_total{shard="1"} 50000`
		second  = `latchkey_shard_writes_total{shard="2"} 5e+04`
		starved = `latchkey_shard_writes_total{shard="2"} 10`
		writes  = `latchkey_quota_usage{limit="writes_per_second",prefix="bench/"} 5`
		over    = `latchkey_quota_exceeded_total{limit="keys",prefix="bench/"} 1`
	)
	good := scraped(first, second, writes, acquiresTotal+`{outcome="granted"} 100000`)
	for name, c := range map[string]struct {
		err error
		ok  bool
	}{
		"even shards":    {checkSpread(good, 2), true},
		"missing shards": {checkSpread(good, 4), false},
		"starved shard":  {checkSpread(scraped(first, starved), 2), false},
		"quota":          {checkQuota(good), true},
		"no quota":       {checkQuota(scraped(first)), false},
		"exceeded quota": {checkQuota(scraped(writes, over)), false},
		"1% traced":      {checkTracing(good, 950), true},
		"0.5% traced":    {checkTracing(good, 500), false},
		"2% traced":      {checkTracing(good, 2000), false},
		"none traced":    {checkTracing(scraped(starved), 0), false},
	} {
		if (c.err == nil) != c.ok {
			t.Errorf("%s: got %v", name, c.err)
		}
	}
}

func TestGrouping(t *testing.T) {
	const node = `# HELP latchkey_lock_stream_calls_total Calls
latchkey_lock_stream_calls_total{path="grouped",reason=""} 45
latchkey_lock_stream_calls_total{path="single",reason="alone"} 11
latchkey_lock_stream_calls_total{path="single",reason="traced"} 4
latchkey_lock_stream_calls_total{path="single",reason="quota"} 0
`
	values := make(map[string]float64)
	if addGrouping(values, scraped(), scraped("up 1")); len(values) > 0 {
		t.Errorf("got %v without the counter", values)
	}
	addGrouping(values, scraped(streamCalls+`{path="single",reason="alone"} 20`), scraped(node, node))
	var b strings.Builder
	page{
		report: report{Samples: []sample{{Figure: "f", Server: "new", Values: values}}},
		groups: []group{{figures: []figure{{key: "f", title: "locks"}}}}, servers: []server{{name: "new"}, {name: "old"}},
	}.grouping(&b)
	if want := "| locks | new | 90.0 | traced 8.0, alone 2.0 |\n"; !strings.HasSuffix(b.String(), want) {
		t.Errorf("got %q, want the last row %q", b.String(), want)
	}
}

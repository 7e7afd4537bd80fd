package main

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

func TestRowsHaveDistinctNames(t *testing.T) {
	seen := map[string]bool{}
	for _, r := range allRows() {
		if seen[r.name] {
			t.Errorf("two rows are named %s", r.name)
		}
		seen[r.name] = true
	}
}

func TestRowsOfAFixtureShareClustersInTheirOwnOrder(t *testing.T) {
	rows, err := choose(allRows(), "compact,past-page-*,put.json")
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, s := range sessionsOf(rows) {
		for _, r := range s.rows {
			got = append(got, r.name)
		}
		got = append(got, "|")
	}
	filled := "past-page-outside past-page-inside compact |"
	if diff := cmp.Diff("put.json | "+filled+" "+filled, strings.Join(got, " ")); diff != "" {
		t.Error(diff)
	}
}

func TestInvalidArguments(t *testing.T) {
	for _, args := range []string{"-only put,nothing", "-size 10", "-rounds 0", "-shards 0", "etcd", "a=x a=y"} {
		if _, err := parse(strings.Fields(args), io.Discard); err == nil {
			t.Errorf("%s was accepted", args)
		}
	}
}

func TestTable(t *testing.T) {
	o, err := parse([]string{"-only", "count,usage", "-shards", "4", "etcd=e", "new=l {}"}, io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	r := results{}
	for at, values := range map[cell][]float64{
		{"count", 1, "etcd"}:      {10, 20, 10},
		{"count", 1, "new-4"}:     {5, 10, 90},
		{"count", scale, "etcd"}:  {100, 100, 100},
		{"count", scale, "new-4"}: {200, 200, 200},
		{"usage", 1, "new-4"}:     {7, 7, 7},
	} {
		for round, v := range values {
			r.add(at, round, v)
		}
	}
	want := `| Call | Size | etcd | growth | new-4 | ratio | growth |
|---|--:|--:|--:|--:|--:|--:|
| count | 10000 keys | 10.00 |  | 10.00 | 0.50 |  |
| count | 100000 keys | 100.0 | 10.0 | 200.0 | **2.00** | **20.0** |
| usage | 10000 keys |  |  | 7.000 |  |  |
| usage | 100000 keys |  |  |  |  |  |
`
	_, got, _ := strings.Cut(r.table(o), "\n\n")
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}

func TestCallsWithin(t *testing.T) {
	for took, want := range map[time.Duration]int{time.Millisecond: 400, time.Minute: 1, 0: maxCalls} {
		if got := callsWithin(40*time.Millisecond, 10, took); got != want {
			t.Errorf("10 calls in %v: got %d, want %d", took, got, want)
		}
	}
}

func TestKeysAreDistinctAndDependOnTheSeed(t *testing.T) {
	seen, same := map[string]bool{}, 0
	for i := range 3000 {
		name := shapes{1}.name(i)
		if seen[name] {
			t.Fatalf("key %d repeats %s", i, name)
		}
		seen[name] = true
		if name == (shapes{2}).name(i) {
			same++
		}
	}
	if same > 1000 {
		t.Errorf("%d of 3000 keys are the same with another seed", same)
	}
}

func TestAWrongResponseEndsTheTrial(t *testing.T) {
	for name, body := range map[string]string{"missing key": `{}`, "wrong value": `{"kvs":[{"value":"eA=="}]}`, "malformed": `{`} {
		requests := 0
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			requests++
			_, _ = io.WriteString(w, body)
		}))
		tr := &trial{cluster: &cluster{url: server.URL}, calls: 5}
		tr.ctx, tr.via = t.Context(), viaJSON.connect(tr.cluster)
		tr.spread(1, tr.calls, func(i int) { tr.get(&pb.RangeRequest{}, i, 0) })
		server.Close()
		if tr.err == nil || requests != 1 {
			t.Errorf("%s: error %v after %d requests", name, tr.err, requests)
		}
	}
}

func TestAFailedRowHasNoResult(t *testing.T) {
	m := &measurement{rounds: 3, results: results{}}
	trials := 0
	r := row{name: "row", once: true, run: func(t *trial) {
		t.result = 1
		if t.column == "bad" {
			trials++
			if trials == 2 {
				t.ok(io.ErrUnexpectedEOF)
			}
		}
	}}
	m.row(t.Context(), r, 1, []*cluster{{column: "bad"}, {column: "good"}})
	if diff := cmp.Diff(results{{"row", 1, "good"}: {0: 1, 1: 1, 2: 1}}, m.results); diff != "" {
		t.Error(diff)
	}
	if !errors.Is(errors.Join(m.failures...), io.ErrUnexpectedEOF) {
		t.Errorf("failures: %v", m.failures)
	}
}

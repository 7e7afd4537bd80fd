package command

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

func TestListShowsMetadataAfterTheOtherColumns(t *testing.T) {
	for metadata, want := range map[string]string{
		"":                      "-",
		"host=a pid=7":          "host=a pid=7",
		"a\n\x1b[2J":            `a\n\x1b[2J`,
		strings.Repeat("é", 61): strings.Repeat("é", 60) + "...",
	} {
		var out strings.Builder
		p := newPrinter(&out, false)
		p.summary(&latchkeyv1.LockSummary{LockKey: "job", Waiters: 2, Holders: []*latchkeyv1.Place{{Key: []byte("job/1f"), FencingToken: 9, Metadata: metadata}}})
		if err := p.flush(); err != nil || out.String() != "job  job/1f  9  2  -  -  "+want+"\n" {
			t.Errorf("metadata %q: got %q, %v", metadata, out.String(), err)
		}
	}
}

func TestListShowsTimesOrTheirBounds(t *testing.T) {
	const minute = 60_000
	for want, l := range map[string]*latchkeyv1.LockSummary{
		"3s 2m0s":       {Holders: []*latchkeyv1.Place{{HeldMs: new(int64(3000)), WaitedMs: 2 * minute}}, LongestWaitMs: new(int64(2 * minute))},
		"1m0s..9m0s -":  {Holders: []*latchkeyv1.Place{{HeldAtLeastMs: minute, WaitedMs: 9 * minute}}},
		">1m0s >1m0s":   {Holders: []*latchkeyv1.Place{{HeldAtLeastMs: minute}}, LongestWaitMs: new(int64(minute)), LongestWaitIsLowerBound: true},
		"<9m0s standby": {Holders: []*latchkeyv1.Place{{WaitedMs: 9 * minute}}, Standbys: 1},
	} {
		var out strings.Builder
		p := newPrinter(&out, false)
		p.summary(l)
		if err := p.flush(); err != nil || strings.Join(strings.Fields(out.String())[4:6], " ") != want {
			t.Errorf("got %q, %v; want the times %q", out.String(), err, want)
		}
	}
}

func TestCandidateIsNamedByAValueThatLooksLikeAName(t *testing.T) {
	for value, want := range map[string]string{"web:7": "web:7", "": "e/1f", `{"a": 1}`: "e/1f", strings.Repeat("v", 61): "e/1f"} {
		if got := who(&latchkeyv1.Place{Key: []byte("e/1f"), Value: value}); got != want {
			t.Errorf("value %q: got %q, want %q", value, got, want)
		}
	}
}

// pagedNode responds with the page of a request's cursor.
type pagedNode struct {
	latchkeyv1.LocksClient

	locks    map[string]*latchkeyv1.ListResponse
	expiries map[string]*latchkeyv1.ListExpiriesResponse
}

func (n pagedNode) List(_ context.Context, r *latchkeyv1.ListRequest, _ ...grpc.CallOption) (*latchkeyv1.ListResponse, error) {
	return n.locks[r.GetCursor()], nil
}

func (n pagedNode) ListExpiries(_ context.Context, r *latchkeyv1.ListExpiriesRequest, _ ...grpc.CallOption) (*latchkeyv1.ListExpiriesResponse, error) {
	return n.expiries[r.GetCursor()], nil
}

func (n pagedNode) inspector(out, notes io.Writer) *inspector {
	return &inspector{commandTimeout: time.Minute, locks: n, expiries: n, out: newPrinter(out, false), notes: notes}
}

func TestListByWaitPrintsEachLockOnceAndNoWrongOrder(t *testing.T) {
	node := pagedNode{locks: map[string]*latchkeyv1.ListResponse{
		"":  {ByWait: true, Cursor: "2", Locks: []*latchkeyv1.LockSummary{{LockKey: "busy"}}},
		"2": {ByWait: true, Cursor: "3", Locks: []*latchkeyv1.LockSummary{{LockKey: "busy"}, {LockKey: "idle"}}},
		"3": {Locks: []*latchkeyv1.LockSummary{{LockKey: "unsorted"}}}, // from a node of release 1.3
	}}
	var out strings.Builder
	in := node.inspector(&out, io.Discard)
	in.byWait = true
	err := in.list(t.Context(), nil)
	got := out.String()
	if !errors.Is(err, errCannotSortByWait) || strings.Count(got, "busy") != 1 || !strings.Contains(got, "idle") || strings.Contains(got, "unsorted") {
		t.Errorf("got %v after:\n%s", err, got)
	}
}

func TestListStopsAtItsLimitAndSaysSo(t *testing.T) {
	node := pagedNode{locks: map[string]*latchkeyv1.ListResponse{
		"":  {Cursor: "2", Locks: []*latchkeyv1.LockSummary{{LockKey: "a"}, {LockKey: "b"}}},
		"2": {Locks: []*latchkeyv1.LockSummary{{LockKey: "c"}, {LockKey: "d", Waiters: 1}}},
	}}
	for _, c := range []struct {
		limit     int
		byWaiters bool
		want      string
	}{{0, false, "abcd"}, {2, false, "ab"}, {3, false, "abc"}, {4, false, "abcd"}, {2, true, "da"}} {
		var out, notes strings.Builder
		in := node.inspector(&out, &notes)
		in.limit, in.byWaiters = c.limit, c.byWaiters
		err := in.list(t.Context(), nil)
		names := ""
		for row := range strings.Lines(out.String()) {
			names += row[:1]
		}
		if err != nil || names != "L"+c.want || strings.Contains(notes.String(), "--limit 0") != (len(c.want) < 4) {
			t.Errorf("%+v: got %v after:\n%s%s", c, err, &out, &notes)
		}
	}
}

func TestExpiredFollowsItsCursorAndSaysWhatItCovers(t *testing.T) {
	const hour = 3_600_000
	expiry := func(holder string) *latchkeyv1.Expiry {
		return &latchkeyv1.Expiry{AgeMs: 5000, Holder: &latchkeyv1.Place{HolderName: holder}}
	}
	for _, c := range []struct {
		name   string
		pages  map[string]*latchkeyv1.ListExpiriesResponse
		rows   int
		covers string
	}{
		{"empty", map[string]*latchkeyv1.ListExpiriesResponse{"": {CompleteMs: 7000}}, 0, "7s"},
		{"two pages", map[string]*latchkeyv1.ListExpiriesResponse{
			"":  {CompleteMs: hour, More: true, Cursor: "2", Expiries: []*latchkeyv1.Expiry{expiry("web:1")}},
			"2": {CompleteMs: hour, Expiries: []*latchkeyv1.Expiry{expiry("web:2")}},
		}, 2, "1h0m0s"},
		{"release 1.3", map[string]*latchkeyv1.ListExpiriesResponse{
			"": {CompleteMs: hour, More: true, Expiries: []*latchkeyv1.Expiry{expiry("web:1"), expiry("db:2")}},
		}, 1, "5s"},
	} {
		var out, notes strings.Builder
		in := pagedNode{expiries: c.pages}.inspector(&out, &notes)
		in.holder = "web"
		err := in.expired(t.Context(), nil)
		if err != nil || strings.Count(out.String(), " ago") != c.rows || !strings.Contains(notes.String(), "complete for the last "+c.covers+",") {
			t.Errorf("%s: got %v after:\n%s%s", c.name, err, &out, &notes)
		}
	}
}

package api

import (
	"net/http"
	"slices"
	"strings"
	"testing"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/lock"
)

func TestExpiriesArePagedAndSearched(t *testing.T) {
	all := &latchkeyv1.ListExpiriesResponse{Expiries: []*latchkeyv1.Expiry{
		{Revision: 9, Holder: &latchkeyv1.Place{Key: []byte("a/1"), ClientId: "web-1"}},
		{Revision: 8, Holder: &latchkeyv1.Place{Key: []byte("a/2"), HolderName: "web-2:7"}},
		{Revision: 8, Holder: &latchkeyv1.Place{Key: []byte("a/3"), Metadata: "db"}},
		{Revision: 8, Holder: &latchkeyv1.Place{Key: []byte("b\xff:/1"), Metadata: "host=web-3"}},
		{Revision: 7, Holder: &latchkeyv1.Place{Key: []byte("a/4"), Value: "web-4:80"}},
	}}
	readable := func([]byte) bool { return true }
	for holder, want := range map[string][]int{"": {0, 1, 2, 3, 4}, "web-": {0, 1, 3, 4}, "a/": nil} {
		var got []int
		for r, more := (&latchkeyv1.ListExpiriesRequest{Limit: 1, Holder: holder}), true; more; {
			page, err := selectExpiries(all, r, readable)
			check(t, err)
			for _, e := range page.GetExpiries() {
				got = append(got, slices.Index(all.GetExpiries(), e))
			}
			r.Cursor, more = page.GetCursor(), page.GetMore()
		}
		if !slices.Equal(got, want) {
			t.Errorf("holder %q: got %v, want %v", holder, got, want)
		}
	}
}

func TestListParametersAreChecked(t *testing.T) {
	w := newWeb(t, start(t, nil))
	for path, field := range map[string]string{
		"locks?sort=age": "sort", "locks?details=2": "details", "locks?sort=wait&cursor=YQ": "cursor",
		"expiries?holder=" + strings.Repeat("x", lock.MaxClient+1): "holder",
	} {
		if status, answer := w.ask(http.MethodGet, path, ""); status != http.StatusBadRequest || answer["field"] != field {
			t.Errorf("%.80s: %d %v, want field %q", path, status, answer, field)
		}
	}
	if _, err := listRequestOf(&latchkeyv1.ListRequest{ByWait: true, ByWaiters: true}); err == nil {
		t.Error("a list has two orders")
	}
	for _, cursor := range []string{"*", encodeCursor("a"), encodeCursor("a:b")} {
		if _, err := expiriesFrom(nil, cursor); err == nil {
			t.Errorf("expiries accept the cursor %q", cursor)
		}
	}
}

package store

import (
	"cmp"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
)

func TestSelect(t *testing.T) {
	type file struct {
		cluster uint64
		started int64
		serve   http.HandlerFunc
	}
	at := func(revision int64) http.HandlerFunc { return serving(saved(revision, 1)) }
	flipped := saved(30, 1)
	flipped[len(flipped)-1] ^= 1
	damaged, zeroed := serving(flipped), serving(make([]byte, 544))
	// Without an error, the first file is to be selected.
	for name, test := range map[string]struct {
		files   []file
		skipped int
		err     string
	}{
		"newest":              {files: []file{{1, 2, at(20)}, {1, 1, at(10)}}},
		"damaged":             {files: []file{{1, 2, at(20)}, {1, 1, at(10)}, {1, 3, damaged}, {1, 4, zeroed}}, skipped: 2},
		"unreadable":          {files: []file{{1, 1, at(10)}, {1, 2, failing(403, "AccessDenied")}}, err: "cannot read"},
		"archived":            {files: []file{{1, 1, at(10)}, {1, 2, failing(403, "InvalidObjectState")}}, err: "archived"},
		"successor":           {files: []file{{1, 3, at(20)}, {2, 2, at(10)}, {3, 1, zeroed}}},
		"damaged successor":   {files: []file{{1, 2, damaged}, {2, 1, at(10)}}, skipped: 1, err: "no intact backup"},
		"concurrent clusters": {files: []file{{1, 1, at(20)}, {2, 2, at(10)}, {1, 3, at(30)}}, err: errAmbiguous.Error()},
		"later but lower":     {files: []file{{1, 2, at(10)}, {2, 1, at(20)}}, err: errAmbiguous.Error()},
		"none":                {err: "no verified backup"},
	} {
		synctest.Test(t, func(t *testing.T) {
			s3, want, skipped := newMockS3(), "", 0
			handlers := map[string]http.Handler{"backups": s3}
			for _, f := range test.files {
				id := ID{Cluster: f.cluster, Sequence: uint64(f.started), Started: f.started}
				s3.objects[id.Name()], s3.objects[id.ChecksumName()], handlers[id.Name()] = nil, nil, f.serve
				want = cmp.Or(want, id.Name())
			}
			b := scripted(t, routed(handlers))
			got, _, err := Select(t.Context(), b, func(string, error) { skipped++ })
			if skipped != test.skipped || test.err == "" && got != want || test.err != "" && (err == nil || !strings.Contains(err.Error(), test.err)) {
				t.Errorf("%s: selected %q after skipping %d: %v", name, got, skipped, err)
			}
			clusters, _ := Candidates(t.Context(), b)
			if err := CheckSelects(clusters, 1); (err != nil) != (test.err == errAmbiguous.Error()) {
				t.Errorf("%s: CheckSelects: %v", name, err)
			}
		})
	}
}

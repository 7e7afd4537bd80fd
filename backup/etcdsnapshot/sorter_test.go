package etcdsnapshot

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestSorterKeepsTheLastRecordOfEachKey(t *testing.T) {
	dir := t.TempDir()
	for name, tc := range map[string]struct {
		sorter
		spills bool
	}{
		"in memory":           {sorter{dir: dir, limit: runBytes}, false},
		"one record in a run": {sorter{dir: dir, limit: 1}, true},
		"several runs":        {sorter{dir: dir, limit: 50 * recordOverhead}, true},
		"no directory":        {sorter{dir: filepath.Join(dir, "missing"), limit: 1}, false},
	} {
		t.Run(name, func(t *testing.T) {
			s, model := &tc.sorter, make(map[string]string)
			for i := range 500 {
				key, value := fmt.Sprint(i*i%131), fmt.Sprint(i)
				if i%7 == 0 {
					value = ""
				}
				model[key] = value
				if err := s.add([]byte(key), []byte(value)); err != nil || tc.spills && len(s.pending) > 50 {
					t.Fatalf("%d records in memory: %v", len(s.pending), err)
				}
			}
			if err := s.finish(); err != nil {
				t.Fatal(err)
			}
			var want []string
			for _, key := range slices.Sorted(maps.Keys(model)) {
				want = append(want, key, model[key])
			}
			for range 2 {
				var got []string
				err := s.each(func(key, value []byte) error {
					got = append(got, string(key), string(value))
					return nil
				})
				if err != nil || !slices.Equal(got, want) {
					t.Errorf("got %q, %v; want %q", got, err, want)
				}
			}
			err := s.close()
			if left, _ := os.ReadDir(dir); err != nil || len(left) > 0 {
				t.Errorf("close: %v; left %v", err, left)
			}
		})
	}
}

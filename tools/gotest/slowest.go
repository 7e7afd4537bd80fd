package main

import (
	"bufio"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
)

// slowest prints the n top-level tests in r that took longest. A test's time omits its parallel subtests, so it
// counts for the longest of its own time and theirs. A test that ran several times counts for its longest run.
func slowest(r io.Reader, w io.Writer, n int) error {
	seconds := map[key]float64{}
	for in := bufio.NewReader(r); ; {
		line, err := in.ReadBytes('\n')
		var e event
		if json.Unmarshal(line, &e) == nil && e.Test != "" && (e.Action == "pass" || e.Action == "fail") {
			top, _, _ := strings.Cut(e.Test, "/")
			k := key{e.Package, top}
			seconds[k] = max(seconds[k], e.Elapsed)
		}
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return fmt.Errorf("read events: %w", err)
		}
	}
	tests := slices.SortedFunc(maps.Keys(seconds), func(a, b key) int {
		return cmp.Or(cmp.Compare(seconds[b], seconds[a]), cmp.Compare(a.pkg, b.pkg), cmp.Compare(a.test, b.test))
	})
	for _, k := range tests[:min(n, len(tests))] {
		if _, err := fmt.Fprintf(w, "%7.1f s  %s %s\n", seconds[k], k.pkg, k.test); err != nil {
			return fmt.Errorf("write report: %w", err)
		}
	}
	return nil
}

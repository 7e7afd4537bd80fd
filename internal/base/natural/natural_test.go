package natural

import (
	"cmp"
	"testing"
)

func TestCompare(t *testing.T) {
	sorted := []string{"", "9", "10", "alpha", "n", "n-1", "n1", "n2", "n2-a", "n10", "na", "r2n9", "r2n10", "r10n1"}
	for i, a := range sorted {
		for j, b := range sorted {
			if got := Compare(a, b); got != cmp.Compare(i, j) {
				t.Errorf("Compare(%q, %q) = %d", a, b, got)
			}
		}
	}
}

package preference

import (
	"strings"
	"testing"
)

func TestParseRejects(t *testing.T) {
	for _, text := range []string{"n1", " ", "zone=", "rack=a", "node=a,", "node=a, node=a", "node=a\n", "node=\xff", "zone=" + strings.Repeat("a", maxBytes)} {
		if list, err := Parse(text); err == nil {
			t.Errorf("%q gives %q", text, list)
		}
	}
}

func TestFirstMatchRanks(t *testing.T) {
	list, err := Parse("node=n1, zone=a")
	if err != nil {
		t.Fatal(err)
	}
	for node, want := range map[[2]string]int{{"n1", "a"}: 0, {"n2", "a"}: 1, {"a", "n1"}: 2, {"", ""}: 2} {
		if got := list.Rank(node[0], node[1]); got != want {
			t.Errorf("%q has rank %d, want %d", node, got, want)
		}
	}
}

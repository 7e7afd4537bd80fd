package command

import (
	"strings"
	"testing"
)

func TestUsageSuggestsTheSeparator(t *testing.T) {
	t.Parallel()
	n := startLiveNode(t)
	n.put("hog/a", "")
	n.run("usage hog", 0, `latchkey usage "hog/"`)
	if out := n.run("usage hog/", 0, "hog/a"); strings.Contains(out, "separator") {
		t.Error(out)
	}
}

package command

import (
	"strings"
	"testing"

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
		if err := p.flush(); err != nil || out.String() != "job  job/1f  9  2  "+want+"\n" {
			t.Errorf("metadata %q: got %q, %v", metadata, out.String(), err)
		}
	}
}

package system

import (
	"testing"

	"github.com/latchkey-db/latchkey/internal/format/quota"
)

func TestALateQuotaCommandChangesNothing(t *testing.T) {
	s := three(t)
	q := quota.Quota{Prefix: []byte("a\xff"), Keys: 1}
	set, remove := quotaCommand{Quota: q}, quotaCommand{Version: 1, Quota: q, Remove: true}
	for i, step := range []struct {
		command quotaCommand
		applies bool
	}{{set, true}, {set, false}, {remove, true}, {set, false}, {quotaCommand{Version: 2, Quota: q}, true}, {remove, false}} {
		if got := s.apply(kindQuota, step.command); got != step.applies {
			t.Fatalf("step %d: applied is %v", i, got)
		}
		s.reloaded()
	}
}

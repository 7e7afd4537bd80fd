package system

import (
	"errors"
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

func TestAQuotaNeedsTheClusterVersion(t *testing.T) {
	c := startOracle(t, func(string) {})
	set := func() error { return c.SetQuota(t.Context(), []byte("t/"), func(q *quota.Quota) { q.Keys = 2 }) }
	if err := set(); !errors.Is(err, quota.ErrVersion) {
		t.Fatalf("got %v, want %v", err, quota.ErrVersion)
	}
	self := NodeRecord{ID: 1, Name: "a", Instance: "directory"}
	if _, err := c.Bootstrap(t.Context(), self, []NodeRecord{self}, nil); err != nil {
		t.Fatal(err)
	}
	if err := set(); err != nil {
		t.Error(err)
	}
}

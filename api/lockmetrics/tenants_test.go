package lockmetrics

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/internal/format/quota"
)

func following(quotas ...quota.Quota) (*Metrics, *quota.Table) {
	m, table := New(), new(quota.Table)
	for _, q := range quotas {
		*table = table.With(q)
	}
	m.FollowQuotas(func() quota.Table { return *table })
	return m, table
}

func TestThresholdsAreInherited(t *testing.T) {
	m, _ := following(
		quota.Quota{Prefix: []byte("a/"), LongWaitMs: 5000}, quota.Quota{Prefix: []byte("a/b/"), Keys: 1},
		quota.Quota{Prefix: []byte("a/c"), LongWaitMs: quota.NeverLong}, quota.Quota{Prefix: []byte("d/"), Keys: 1},
	)
	for queue, want := range map[string]Tenant{
		"a/": {"a/", 5 * time.Second}, "a/b/x/": {"a/b/", 5 * time.Second}, "a/cron/": {"a/c", -time.Millisecond},
		"d/x/": {"d/", time.Minute}, "ab/": {"", time.Minute},
	} {
		if got := m.TenantOf(queue); got != want {
			t.Errorf("%s: got %v, want %v", queue, got, want)
		}
	}
}

func TestSeriesFollowTheQuotas(t *testing.T) {
	m, table := following(quota.Quota{Prefix: []byte("a/"), Keys: 1}, quota.Quota{Prefix: []byte("a/c"), Keys: 1}, quota.Quota{Prefix: []byte("\xff"), Keys: 1})
	expect := func(name string, prefixes ...string) {
		t.Helper()
		if got := slices.Sorted(maps.Keys(gather(t, m)["latchkey_lock_"+name])); !slices.Equal(got, prefixes) {
			t.Errorf("%s has the prefixes %q, want %q", name, got, prefixes)
		}
	}
	m.Waited("a/cafe", time.Now()) // an entry of the lock "a", whatever its name
	m.Expired("a/x/1")
	m.Held(1, "\xff/1", 10)
	expect("wait_seconds", "", "a/")
	expect("expiries_total", "", `\xff`, "a/", "a/c")

	*table = table.Without([]byte("\xff"))
	m.KeyDetached(1, []byte("\xff/1"), 11)
	m.Waited("\xff/1", time.Now())
	expect("hold_seconds", "", `\xff`)
	expect("wait_seconds", "", "a/")
	if n := gather(t, m)["latchkey_lock_expiries_total"]["a/"].GetCounter().GetValue(); n != 1 {
		t.Errorf("a change of another quota has left %v expiries", n)
	}
}

func TestSeriesOfRemovedQuotasAreBounded(t *testing.T) {
	m, table := following()
	for round := range 5 {
		*table = quota.Table{Version: table.Version + 1}
		for i := range quota.MaxQuotas {
			table.List = append(table.List, quota.Quota{Prefix: fmt.Append(nil, round, "/", i), Keys: 1})
		}
		if n := len(m.tenants.current().series); n > 3*quota.MaxQuotas {
			t.Fatalf("%d series", n)
		}
	}
}

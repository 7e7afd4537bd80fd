//go:build integration

package node

import (
	"maps"
	"net/http"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/test/direct"
	"github.com/latchkey-db/latchkey/keyspace"
)

// etcd's lock recipes are plain writes.
func TestCompactNearQuotaCoversEveryWrite(t *testing.T) {
	t.Parallel()
	for _, policy := range [][]string{nil, {"--auto-compaction-retention=1h", "--compact-near-quota"}} {
		c := newCluster(t, 1, append(policy, "--quota-backend-bytes=200000")...)
		c.start(c.machines...)
		n := c.machines[0].node
		for range 45 {
			_, err := direct.To(n.router).Put(t.Context(), &pb.PutRequest{Key: []byte("k"), Value: make([]byte, 4000)})
			check(t, err)
		}
		until(t, "history is compacted", func() bool { return !n.member.Quota.Status().NearlyFull })
		if peak := n.member.Quota.Status().ProjectedBytes; peak != 0 {
			t.Errorf("%q: the projected size is %.0f, want 0", policy, peak)
		}
	}
}

func TestRetentionIsProjected(t *testing.T) {
	c := newCluster(t, 1, "--auto-compaction-retention=10000h")
	c.start(c.machines...)
	u, n := &lockUser{T: t, c: c}, c.machines[0].node
	until(t, "the projected size exceeds the quota", func() bool {
		u.cycle()
		families, err := n.metrics.Registry.Gather()
		check(t, err)
		for _, f := range families {
			if f.GetName() == "latchkey_retention_projected_bytes" {
				return f.GetMetric()[0].GetGauge().GetValue() > float64(keyspace.DefaultQuotaBytes)
			}
		}
		return false
	})
}

// An open view stands in for a slow sweep.
func TestWriteThatOutwaitsCompactionRaisesNoAlarm(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, "--quota-backend-bytes=200000")
	c.start(c.machines...)
	u, n := &lockUser{T: t, c: c}, c.machines[0].node
	view := slices.Collect(maps.Values(n.replicas.Serving()))[0].Store().View()
	defer view.Close()
	for n.router.DBSize() < 200000 {
		_, err := direct.To(n.router).Put(t.Context(), &pb.PutRequest{Key: []byte("k"), Value: make([]byte, 4000)})
		check(t, err)
	}
	u.post(http.StatusTooManyRequests, "locks/acquire", `{"lock_key":"l","lease_time_ms":60000}`)
	view.Close()
	if !u.cycle() {
		t.Errorf("the store stays full; alarms: %v", n.cluster.Alarms())
	}
}

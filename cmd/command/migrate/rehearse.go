package migrate

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	// examples bounds the short leases that a forecast lists.
	examples = 10
	// startsPerRestore relates a restore to the part of a node's start that grows with the data, which indexes the keys.
	startsPerRestore = 8
	// clientTick is the interval at which clientv3 sends due renewals and retries a broken stream.
	clientTick = 500 * time.Millisecond
)

// Rehearsal describes the steps of a migration that the operator takes.
type Rehearsal struct {
	// Restore makes a Latchkey data directory from a snapshot.
	Restore func(ctx context.Context, snapshot, dir string) error
	// Switch is the time to stop the old members and to start the new ones with an empty store.
	Switch time.Duration
}

// Forecast is the result of a rehearsal.
type Forecast struct {
	Members     int
	Keys, Bytes int64
	Leases      int
	// Snapshot, Restore and Switch are the parts of the pause of writes. Switch includes the time that a new member takes to index its keys.
	Snapshot, Restore, Switch time.Duration
	// Renewals is the longest time for which a clientv3 cannot renew.
	Renewals time.Duration
	// SafeTTL is the shortest TTL, in seconds, whose holder outlasts that.
	SafeTTL int64
	// Short counts the leases with a shorter TTL, and Examples has the shortest ones.
	Short    int
	Examples []Lease
}

// Lease is a lease of the old cluster.
type Lease struct {
	ID, TTL int64
	// Key is one of its keys, or nil.
	Key []byte
}

// Rehearse makes the checks of Run, and times a snapshot and its restore. It changes nothing in the cluster, and leaves no file.
func Rehearse(ctx context.Context, c Config, r Rehearsal) (forecast Forecast, err error) {
	err = connected(ctx, c, func(m *migration, frozen bool) error {
		if frozen {
			m.Say("warning: an earlier migration has frozen the cluster; to cancel it, run: etcdctl alarm disarm")
		}
		began := time.Now()
		if err := m.catchUp(ctx); err != nil {
			return err
		}
		return m.fetch(ctx, "snapshot", func(path string, c contents) error {
			m.warnOfAuth(c)
			forecast = Forecast{Members: len(m.members), Keys: c.keys, Bytes: c.bytes, Leases: len(c.leases), Snapshot: time.Since(began), Switch: r.Switch}
			if err := m.timeRestore(ctx, r, path, c, &forecast); err != nil {
				return err
			}
			forecast.Renewals = renewalPause(forecast.Switch)
			forecast.SafeTTL = safeTTL(forecast.Renewals)
			forecast.Short, forecast.Examples = m.shortLeases(ctx, c.leases, forecast.SafeTTL)
			return nil
		})
	})
	return forecast, err
}

// timeRestore adds the time that the new cluster needs for the snapshot at path.
func (m *migration) timeRestore(ctx context.Context, r Rehearsal, path string, c contents, f *Forecast) error {
	if m.ToEtcd {
		// Like the command's own check, etcdutl reads the whole file, and so does etcd's start.
		f.Snapshot, f.Restore, f.Switch = max(f.Snapshot, m.Settle), c.readTime, f.Switch+c.readTime
		return nil
	}
	m.Progress("restoring the snapshot into a temporary directory")
	began := time.Now()
	if err := r.Restore(ctx, path, filepath.Join(filepath.Dir(path), "restored")); err != nil {
		return fmt.Errorf("restore the snapshot: %w", err)
	}
	f.Restore = time.Since(began)
	f.Switch += f.Restore / startsPerRestore
	return nil
}

// renewalPause adds a client's reconnection to an outage. gRPC's backoff starts at 1 s and grows by a factor of 1.6,
// so an attempt that fails t into the outage is followed by a wait of 1 s + 0.6 t, plus at most 20% of jitter.
func renewalPause(outage time.Duration) time.Duration {
	backoff := time.Second + outage*6/10
	return outage + backoff*12/10 + clientTick
}

// safeTTL returns the shortest TTL that outlasts a pause. clientv3 renews after a third of the TTL, at its next tick.
func safeTTL(pause time.Duration) int64 {
	return int64((pause+clientTick)*3/2/time.Second) + 1
}

// shortLeases counts the leases with a TTL below safe, and describes the shortest ones.
func (m *migration) shortLeases(ctx context.Context, ttls map[int64]int64, safe int64) (count int, shortest []Lease) {
	ids := slices.DeleteFunc(slices.Collect(maps.Keys(ttls)), func(id int64) bool { return ttls[id] >= safe })
	slices.SortFunc(ids, func(a, b int64) int { return cmp.Or(cmp.Compare(ttls[a], ttls[b]), cmp.Compare(a, b)) })
	m.Progress("looking up the keys of short leases")
	ctx, cancel := context.WithTimeout(ctx, m.Timeout)
	defer cancel()
	for _, id := range ids[:min(len(ids), examples)] {
		lease := Lease{ID: id, TTL: ttls[id]}
		// The key only helps to find the lease's client, so the lease is listed without it after an error.
		if resp, err := m.Client.TimeToLive(ctx, clientv3.LeaseID(id), clientv3.WithAttachedKeys()); err == nil && len(resp.Keys) > 0 {
			lease.Key = resp.Keys[0]
		}
		shortest = append(shortest, lease)
	}
	return len(ids), shortest
}

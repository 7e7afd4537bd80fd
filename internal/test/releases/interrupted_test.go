//go:build integration

package releases_test

import (
	"context"
	"errors"
	"log/slog"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/backup/recovery"
	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/internal/test/releases"
	"github.com/latchkey-db/latchkey/node/identity"
)

// shardPrefixes has a key prefix on each shard of an interrupted cluster.
var shardPrefixes = []string{"a/", "k/", "p/", "z/"}

// This version finishes the cross-shard transactions that a killed release had committed, and aborts the others.
func TestInterruptedTransactions(t *testing.T) {
	for _, name := range releases.Matching(t, "interrupted/*-transaction") {
		t.Run(path.Base(name), func(t *testing.T) {
			t.Parallel()
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
			defer cancel()
			if s := inspect(ctx, t, name).Resolution; s.Finished == 0 || s.Dropped == 0 {
				t.Fatalf("the archive has %d unfinished changes and %d undecided transactions, want some of each", s.Finished, s.Dropped)
			}
			c := releases.Unpack(t, name)
			r := start(ctx, t, c)
			keys := r.allKeys(ctx, t)
			for writer, acknowledged := range c.Acknowledged {
				written := onEachShard(keys, writer)
				if len(written) != len(shardPrefixes) {
					t.Fatalf("writer %s has the keys %v, want one on each shard", writer, written)
				}
				for _, kv := range written {
					value, err := strconv.Atoi(string(kv.Value))
					if err != nil || value < acknowledged || value > acknowledged+1 {
						t.Errorf("%s is %q, and the last acknowledged value is %d", kv.Key, kv.Value, acknowledged)
					}
					if kv.ModRevision != written[0].ModRevision {
						t.Errorf("a transaction is torn: %v and %v", kv, written[0])
					}
				}
			}
			wantEqual(t, "keys", c.Keys, keys)
			r.wantSettled(ctx, t, c)
		})
	}
}

// This version completes the cross-shard lease revocations that a killed release had begun to apply.
func TestInterruptedLeaseEnds(t *testing.T) {
	for _, name := range releases.Matching(t, "interrupted/*-lease") {
		t.Run(path.Base(name), func(t *testing.T) {
			t.Parallel()
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
			defer cancel()
			c, found := releases.Unpack(t, name), inspect(ctx, t, name)
			// The first release ends a lease shard by shard, and later ones in a transaction.
			if strings.Contains(name, firstRelease) && !hasHalfEndedLease(found, c) {
				t.Fatal("no lease of the archive has lost only some of its keys")
			} else if !strings.Contains(name, firstRelease) && found.Resolution.Finished == 0 {
				t.Fatal("the archive has no committed revocation that is unfinished")
			}
			r := start(ctx, t, c)
			// Keys that are deleted shard by shard stay visible until their shard's turn.
			for len(r.allKeys(ctx, t)) > len(c.Keys) || len(r.allLeases(ctx, t)) > len(c.Leases) {
				time.Sleep(50 * time.Millisecond)
			}
			keys, leases := r.allKeys(ctx, t), r.allLeases(ctx, t)
			for _, id := range c.Granted {
				want := 0
				if slices.Contains(leases, id) {
					want = len(shardPrefixes)
				}
				if got := onEachShard(keys, id); len(got) != want {
					t.Errorf("lease %s has the keys %v, want %d", id, got, want)
				}
				if want > 0 && slices.Contains(c.Revoked, id) {
					t.Errorf("lease %s exists after its revocation was acknowledged", id)
				}
			}
			wantEqual(t, "keys", c.Keys, keys)
			wantEqual(t, "leases", c.Leases, leases)
			r.wantSettled(ctx, t, c)
		})
	}
}

// onEachShard returns the keys that consist of a shard's prefix and name.
func onEachShard(keys releases.Keys, name string) releases.Keys {
	return slices.DeleteFunc(slices.Clone(keys), func(kv *mvccpb.KeyValue) bool {
		return !slices.ContainsFunc(shardPrefixes, func(prefix string) bool { return string(kv.Key) == prefix+name })
	})
}

// wantSettled checks that no key lock remains: one transaction overwrites every key that the archived clients have written.
func (r *running) wantSettled(ctx context.Context, t *testing.T, c *releases.Cluster) {
	t.Helper()
	names := slices.Clone(c.Granted)
	for writer := range c.Acknowledged {
		names = append(names, writer)
	}
	var puts []clientv3.Op
	for _, name := range names {
		for _, prefix := range shardPrefixes {
			puts = append(puts, clientv3.OpPut(prefix+name, "new"))
		}
	}
	resp, err := r.clients[0].Txn(ctx).Then(puts...).Commit()
	check(t, err)
	if resp.Header.Revision <= newestRevision(c) {
		t.Errorf("a write has revision %d, want one above %d", resp.Header.Revision, newestRevision(c))
	}
}

// hasHalfEndedLease reports whether an ended lease still has keys on some shards, but not on all.
func hasHalfEndedLease(found *recovery.Recovered, c *releases.Cluster) bool {
	return slices.ContainsFunc(c.Granted, func(decimal string) bool {
		id, _ := strconv.ParseInt(decimal, 10, 64) // no shard has keys of the lease 0
		withKeys := 0
		for _, s := range found.Shards {
			if found.Leases.Ended(s.ID, id) {
				withKeys++
			}
		}
		return withKeys > 0 && withKeys < len(shardPrefixes)
	})
}

// inspect replays the logs of a copy of an archived node offline, which shows the work that the kill has interrupted.
func inspect(ctx context.Context, t *testing.T, name string) *recovery.Recovered {
	t.Helper()
	dir := releases.Unpack(t, name).DataDir(0)
	if strings.Contains(name, firstRelease) {
		migrated, err := datadir.Open(datadir.Config{FS: vfs.Default, Path: dir, Migrate: migrateLogs})
		check(t, err)
		check(t, migrated.Close())
	}
	found, err := recovery.Recover(ctx, []recovery.Directory{{Path: dir, Work: t.TempDir()}}, recovery.Options{})
	check(t, err)
	t.Cleanup(func() { check(t, found.Close()) })
	return found
}

// migrateLogs is a datadir.Migration for a directory that only recovery reads.
func migrateLogs(id *datadir.Identity, from, to string) (err error) {
	id.PeerSecret = identity.MigratedSecret(id.DeploymentID)
	for _, host := range []string{"system", "data"} {
		err = errors.Join(err, raft.MigrateHost(filepath.Join(from, host), filepath.Join(to, host), slog.New(slog.DiscardHandler)))
	}
	return err
}

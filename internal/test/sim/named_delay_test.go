package sim

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"slices"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/backup"
	"github.com/latchkey-db/latchkey/internal/test/direct"
	"github.com/latchkey-db/latchkey/lease"
	"github.com/latchkey-db/latchkey/lock"
	"github.com/latchkey-db/latchkey/router"
)

// These tests are about which leases a renewal reaches besides its own.

// keepAlive renews a lease as a user, twice per second for a duration.
func (p *process) keepAlive(tb testing.TB, user string, id int64, d time.Duration) {
	tb.Helper()
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(500 * time.Millisecond) {
		if resp, err := p.router.LeaseRenew(p.as(tb, user), id, nil); err != nil || resp.TTL == 0 {
			tb.Fatalf("renew %x: %v, %v", id, resp, err)
		}
	}
}

func (p *process) leaseExists(tb testing.TB, id int64) bool {
	tb.Helper()
	_, err := p.router.LeaseTimeToLive(p.as(tb, auth.Root), &pb.LeaseTimeToLiveRequest{ID: id})
	if err != nil && !errors.Is(err, lease.ErrNotFound) {
		tb.Fatal(err)
	}
	return err == nil
}

// pairAt returns two unused lease IDs of a shard, of which the second is the keys.DelayLease of the first.
func (c *cluster) pairAt(shard uint64) (id, delay int64) {
	for id = 1; ; id++ {
		if delay, ok := keys.DelayLease(id); ok && c.homeOf(id) == shard {
			return id, delay
		}
	}
}

// placedLease gives a lock a chosen lease ID. An unrelated grant on the same shard follows each of the lock's.
type placedLease struct {
	grouping
	id    int64
	other func()
}

func (s placedLease) LeaseNear([]byte) int64 { return s.id }

func (s placedLease) LeaseGrant(ctx context.Context, r *pb.LeaseGrantRequest, quota router.Quota) (*pb.LeaseGrantResponse, error) {
	defer s.other()
	return s.grouping.LeaseGrant(ctx, r, quota)
}

// delayedLock runs a test in which root holds b/lock, on shard B, with a TTL of 3 s and a lock delay of 5 s.
// It does so once with the leases on that shard, and once on another, which takes a command in steps.
func delayedLock(t *testing.T, fn func(c *cluster, locks *lock.Service, g *lock.Grant, delay int64)) {
	t.Helper()
	for name, home := range map[string]uint64{"one command": shardB, "in steps": shardC} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(c *cluster) {
				one := c.node(1)
				one.enableUsers(c.tb)
				id, delay := c.pairAt(home)
				others := c.leasesAt(home, 20)[10:]
				store := placedLease{grouping{one.member.Keyspace}, id, func() {
					one.grant(c.tb, others[0], 100)
					others = others[1:]
				}}
				locks := one.member.NewLocks(store)
				defer locks.Close()
				g, err := locks.Acquire(one.as(c.tb, auth.Root), &lock.Request{Name: "b/lock", Client: "c", TTL: 3 * time.Second, Delay: 5 * time.Second})
				if err != nil || g.Lease != id {
					c.tb.Fatalf("acquire: %+v, %v", g, err)
				}
				fn(c, locks, g, delay)
			})
		})
	}
}

func TestKeepAliveRenewsTheLockDelay(t *testing.T) {
	delayedLock(t, func(c *cluster, locks *lock.Service, g *lock.Grant, delay int64) {
		one := c.node(1)
		one.keepAlive(c.tb, auth.Root, g.Lease, 12*time.Second)
		if !one.leaseExists(c.tb, delay) {
			c.tb.Fatal("the lock delay has expired under a healthy holder")
		}
		if c.homeOf(g.Lease) != shardB {
			return // a resize would move the lock to new leases
		}
		if _, err := locks.Renew(one.as(c.tb, auth.Root), "b/lock", "c", g.Token, 4*time.Second); err != nil {
			c.tb.Fatal(err)
		}
		one.keepAlive(c.tb, auth.Root, g.Lease, 12*time.Second)
		if !one.leaseExists(c.tb, delay) {
			c.tb.Error("the lock delay has expired after a change of the TTL")
		}
	})
}

// A user without permissions for the lock grants itself the lease ID of the expired holder.
func TestRegrantedLeaseDoesNotRenewALockDelay(t *testing.T) {
	delayedLock(t, func(c *cluster, _ *lock.Service, g *lock.Grant, delay int64) {
		one := c.node(1)
		time.Sleep(4 * time.Second)
		if one.leaseExists(c.tb, g.Lease) || !one.leaseExists(c.tb, delay) {
			c.unshown("the lock is not in its delay")
		}
		one.grant(c.tb, g.Lease, 2)
		one.keepAlive(c.tb, "u", g.Lease, 6*time.Second)
		if one.leaseExists(c.tb, delay) {
			c.tb.Error("the lock is still delayed")
		}
	})
}

// A user grants itself the ID next to that of root's lease, just before or just after root's grant.
func TestLeaseDoesNotRenewItsNeighbour(t *testing.T) {
	for name, userFirst := range map[string]bool{"before": true, "after": false} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(c *cluster) {
				one := c.node(1)
				one.enableUsers(c.tb)
				own, roots := c.pairAt(shardB)
				if userFirst {
					one.grant(c.tb, own, 2)
				}
				one.grant(c.tb, roots, 3)
				if !userFirst {
					one.grant(c.tb, own, 2)
				}
				if _, err := direct.To(one.router).Put(one.as(c.tb, auth.Root), &pb.PutRequest{Key: []byte("b/secret"), Lease: roots}); err != nil {
					c.tb.Fatal(err)
				}
				one.keepAlive(c.tb, "u", own, 5*time.Second)
				if one.leaseExists(c.tb, roots) {
					c.tb.Error("root's lease has outlived its TTL")
				}
			})
		})
	}
}

// backupLeases returns the leases of a backup in the order in which a restore grants them.
func (p *process) backupLeases(tb testing.TB) (ids []int64) {
	tb.Helper()
	var file bytes.Buffer
	if err := p.router.WriteSnapshot(p.as(tb, auth.Root), &file, nil); err != nil {
		tb.Fatal(err)
	}
	file.Write(make([]byte, (backup.Align-file.Len()%backup.Align)%backup.Align))
	sum := sha256.Sum256(file.Bytes())
	file.Write(sum[:])
	_, err := backup.Read(&file, int64(file.Len()), backup.Contents{Lease: func(l *pb.LeaseGrantRequest) error {
		ids = append(ids, l.ID)
		return nil
	}})
	if err != nil {
		tb.Fatal(err)
	}
	return ids
}

func TestBackupKeepsAPair(t *testing.T) {
	delayedLock(t, func(c *cluster, _ *lock.Service, g *lock.Grant, delay int64) {
		one := c.node(1)
		one.grant(c.tb, g.Lease/2+delay/2, 100)
		ids := one.backupLeases(c.tb)
		if at := slices.Index(ids, g.Lease); at < 0 || slices.Index(ids, delay) != at+1 {
			c.tb.Errorf("%x does not directly follow %x in %x", delay, g.Lease, ids)
		}
	})
}

// The restored cluster may have other shards, so no lease between the two would keep them apart.
func TestBackupPairsNoNeighbours(t *testing.T) {
	bubble(t, func(c *cluster) {
		one := c.node(1)
		one.enableUsers(c.tb)
		neighbours := make(map[int64]int64)
		for id := int64(1); len(neighbours) < 8; id++ {
			if neighbour, ok := keys.DelayLease(id); ok {
				neighbours[id] = neighbour
				one.grant(c.tb, id, 100)
				one.grant(c.tb, neighbour, 100)
			}
		}
		ids := one.backupLeases(c.tb)
		for id, neighbour := range neighbours {
			if at := slices.Index(ids, neighbour); at < 0 || slices.Index(ids, id) < at {
				c.tb.Errorf("%x does not precede %x in %x", neighbour, id, ids)
			}
		}
	})
}

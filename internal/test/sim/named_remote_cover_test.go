package sim

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/router"
)

// These tests are about requests that must cover every shard, or fail.

func revokeRole() *pb.InternalRaftRequest {
	return &pb.InternalRaftRequest{
		Header: &pb.RequestHeader{Username: auth.Root}, AuthUserRevokeRole: &pb.AuthUserRevokeRoleRequest{Name: "u", Role: "r"},
	}
}

// Neither the node that revokes nor the user's gateway, which has not heard of it, holds the user's keys.
func TestRevocationRaisesTheBarrierOfRemoteShards(t *testing.T) {
	gateway(t, func(c *cluster, gate *process) {
		gate.enableUsers(c.tb)
		stale := c.at(6)
		u := stale.as(c.tb, "u")
		if _, err := stale.putting(u, "a/x", "1").wait(); err != nil {
			c.tb.Fatal(err)
		}
		c.forget(6)()
		c.at(5).change(c.tb, revokeRole())
		if _, err := stale.putting(u, "a/x", "2").wait(); !turnedAway(err) {
			c.tb.Errorf("a put after the revocation: %v", err)
		}
		if _, err := stale.router.Range(u, &pb.RangeRequest{Key: []byte("a/x")}); !turnedAway(err) {
			c.tb.Errorf("a read after the revocation: %v", err)
		}
	})
}

// The role is revoked while the gateway lags, and nothing has told it of the remote shard's new barrier.
func TestRemoteReadCarriesTheAuthEpoch(t *testing.T) {
	gateway(t, func(c *cluster, gate *process) {
		gate.enableUsers(c.tb)
		u := c.at(6).as(c.tb, "u")
		c.forget(6)()
		gate.change(c.tb, revokeRole())
		if _, err := c.at(6).router.Range(u, &pb.RangeRequest{Key: []byte("a/x")}); !turnedAway(err) {
			c.tb.Errorf("a read after the revocation: %v", err)
		}
	})
}

func TestUsersDoNotChangeWhileAShardIsDown(t *testing.T) {
	gateway(t, func(c *cluster, gate *process) {
		gate.enableUsers(c.tb)
		c.cutPower(4)
		c.cutPower(6)
		if err := gate.router.ChangeUsers(c.ctx, revokeRole()); !errors.Is(err, router.ErrShardDown) {
			c.tb.Errorf("the change: %v", err)
		}
		if _, err := gate.putting(gate.as(c.tb, "u"), "a/x", "1").wait(); err != nil {
			c.tb.Errorf("a put to the shard that is up: %v", err)
		}
	})
}

func TestRestartedNodeNeedsNoRemoteShardForItsUsers(t *testing.T) {
	gateway(t, func(c *cluster, gate *process) {
		gate.enableUsers(c.tb)
		time.Sleep(gate.election())
		c.cutPower(2)
		c.revive(c.nodes[1])
		c.cutPower(4)
		c.cutPower(6)
		time.Sleep(4 * gate.election())
		p := c.at(2)
		if _, err := p.putting(p.as(c.tb, "u"), "a/x", "1").wait(); err != nil {
			c.tb.Errorf("a put to the shard that is up: %v", err)
		}
	})
}

// leaseOn returns a lease ID that a shard owns.
func (c *cluster) leaseOn(shardID uint64) (id int64) {
	for id = 1; c.records().Map.Owner(keys.LeasePosition(id)) != shardID; id++ {
	}
	return id
}

func TestForeignKeyOnARemoteShardIsChecked(t *testing.T) {
	gateway(t, func(c *cluster, gate *process) {
		id := c.leaseOn(shardA)
		gate.grant(c.tb, id, 100)
		gate.hang(c.tb, id, "b/secret")
		gate.enableUsers(c.tb)
		for _, p := range []*process{gate, c.at(4)} {
			u := p.as(c.tb, "u")
			if _, err := p.router.LeaseRenew(u, id, nil); !errors.Is(err, auth.ErrPermissionDenied) {
				c.tb.Errorf("a keepalive at node %d: %v", p.node.id, err)
			}
			if _, err := p.router.LeaseLeases(u, &pb.LeaseLeasesRequest{}); !errors.Is(err, auth.ErrPermissionDenied) {
				c.tb.Errorf("the list of leases at node %d: %v", p.node.id, err)
			}
		}
	})
}

// pausingWriter calls pause before its first write.
type pausingWriter struct {
	bytes.Buffer
	once  sync.Once
	pause func()
}

func (w *pausingWriter) Write(b []byte) (int, error) {
	w.once.Do(w.pause)
	return w.Buffer.Write(b)
}

// The backup is the same through every node, even if the remote shard is overwritten, compacted and split
// while the local one is being sent.
func TestBackupCoversRemoteShards(t *testing.T) {
	gateway(t, func(c *cluster, gate *process) {
		for _, shardID := range []uint64{shardA, shardB} {
			gate.grant(c.tb, c.leaseOn(shardID), 1000)
		}
		for i := range 4 {
			gate.put(c.tb, fmt.Sprint("a/", i), strings.Repeat("a", 600<<10))
			gate.put(c.tb, fmt.Sprint("b/", i), strings.Repeat("b", 600<<10))
		}
		if list, err := gate.router.LeaseLeases(c.ctx, &pb.LeaseLeasesRequest{}); err != nil || len(list.Leases) != 2 {
			c.tb.Fatalf("leases: %v, %v", list, err)
		}
		var want bytes.Buffer
		if err := c.at(4).router.WriteSnapshot(c.ctx, &want, nil); err != nil {
			c.tb.Fatal(err)
		}
		var sized sizedBuffer
		if err := gate.router.WriteSnapshot(c.ctx, &sized, &sized); err != nil || sized.size != int64(want.Len()) || !bytes.Equal(sized.Bytes(), want.Bytes()) {
			c.tb.Errorf("%d bytes were announced and %d written (%v), want %d", sized.size, sized.Len(), err, want.Len())
		}
		got := &pausingWriter{pause: func() {
			gate.compact(c.tb, gate.put(c.tb, "b/3", "overwritten"))
			c.at(4).splitting("b/2").commits()
			time.Sleep(time.Minute)
		}}
		if err := gate.router.WriteSnapshot(c.ctx, got, nil); err != nil || !bytes.Equal(got.Bytes(), want.Bytes()) || got.Len() < 8*600<<10 {
			c.tb.Errorf("the backup has %d bytes (%v), want the same %d as through a provider", got.Len(), err, want.Len())
		}
		c.awaitWiped(4, shardB)
	})
}

func TestBackupWithoutAShardIsRefused(t *testing.T) {
	gateway(t, func(c *cluster, gate *process) {
		c.cutPower(4)
		c.cutPower(6)
		time.Sleep(4 * gate.election())
		if err := gate.router.WriteSnapshot(c.ctx, io.Discard, nil); !errors.Is(err, router.ErrIncompleteBackup) {
			c.tb.Errorf("the backup: %v", err)
		}
	})
}

// Node 2 leads no shard, and node 5 holds only the shard without a quorum.
func TestGrantsAvoidAShardWithoutAQuorum(t *testing.T) {
	gateway(t, func(c *cluster, gate *process) {
		c.cutPower(4)
		c.cutPower(6)
		time.Sleep(10*time.Second + 4*gate.election())
		for _, p := range []*process{c.at(2), c.at(5)} {
			for range 16 {
				if _, err := p.router.LeaseGrant(c.ctx, &pb.LeaseGrantRequest{TTL: 60}); err != nil {
					c.tb.Fatalf("a grant through node %d: %v", p.node.id, err)
				}
			}
		}
	})
}

func TestSizesAndCompactionsCoverRemoteShards(t *testing.T) {
	gateway(t, func(c *cluster, gate *process) {
		const size = 100 << 10
		first := gate.put(c.tb, "b/x", strings.Repeat("x", size))
		gate.put(c.tb, "a/x", "")
		last := gate.put(c.tb, "b/x", "")
		c.eventually("the size includes the remote shard", func() bool { return gate.router.DBSize() > size })
		if rev, err := gate.router.Retaining(c.ctx, 2); err != nil || rev != first {
			c.tb.Errorf("retaining two changes: %d, %v, want %d", rev, err, first)
		}
		if _, err := gate.router.Compact(c.ctx, &pb.CompactionRequest{Revision: last, Physical: true}); err != nil {
			c.tb.Fatal(err)
		}
		if left := gate.router.DBSize(); left > size {
			c.tb.Errorf("%d bytes after a physical compaction", left)
		}
	})
}

// sizedBuffer is a destination that asks for a backup's size first, as the API does.
type sizedBuffer struct {
	bytes.Buffer

	size int64
}

func (*sizedBuffer) Measuring(int64) error { return nil }

func (b *sizedBuffer) Announce(size int64) error {
	b.size = size
	return nil
}

package system

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	raftvfs "github.com/lni/vfs"

	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/internal/raft"
)

// startOracle starts a system shard with one replica, on memory file systems. stall is called at its stall points.
func startOracle(t *testing.T, stall func(at string)) *Cluster {
	t.Helper()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	const hostID = "00000000-0000-4000-8000-000000000001"
	db, err := pebble.Open("", &pebble.Options{FS: vfs.NewMem(), FormatMajorVersion: pebble.FormatNewest})
	check(err)
	host, err := raft.OpenHost(raft.HostConfig{
		Dir: "/raft", Name: "test", NodeHostID: hostID, Address: "here",
		Resolve:      func(id string) (string, bool) { return "here", id == hostID },
		DeploymentID: 1, LogShards: 1, Tick: 10 * time.Millisecond, HeartbeatTicks: 1, ElectionTicks: 10,
		DB: db, Syncer: raft.NewSyncer(db), StateFS: vfs.NewMem(), TempDir: "tmp", RaftFS: raftvfs.NewMem(),
		Stall: func(_ uint64, at string) { stall(at) }, Log: slog.New(slog.DiscardHandler),
	})
	check(err)
	t.Cleanup(func() {
		host.Close()
		check(db.Close())
	})
	m, err := Open(db, raft.Prefix(shardmap.SystemShard, 1))
	check(err)
	c, err := Start(Config{
		Host: host, Machine: m, Self: 1, ReplicaID: 1,
		Members: map[uint64]uint64{1: 1}, Targets: map[uint64]string{1: hostID}, Timeout: 7 * time.Second,
	})
	check(err)
	check(c.replica.AwaitServing(t.Context()))
	check(c.BeginOrder(t.Context(), 1, -1))
	return c
}

// A node can lose and regain the leadership between a response and its read barrier. That barrier does not confirm the
// response, because another oracle may have allocated higher revisions before the request arrived.
func TestOracleRespondsOnlyWithinOneTerm(t *testing.T) {
	for name, request := range map[string]func(context.Context, *Cluster) error{
		"allocate": func(ctx context.Context, c *Cluster) error {
			_, err := c.Ask(ctx, 1, raft.Leading{})
			return err
		},
		"newest": func(ctx context.Context, c *Cluster) error {
			_, err := c.Ask(ctx, 0, raft.Leading{})
			return err
		},
		"confirm a shard's leader": func(ctx context.Context, c *Cluster) error {
			_, _, err := c.CheckClaims(ctx, []raft.Claim{{}})
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var reelect atomic.Pointer[Cluster]
				c := startOracle(t, func(at string) {
					if at != "confirm" {
						return
					}
					if c := reelect.Swap(nil); c != nil {
						c.counter.Ended()
						c.counter.Began(c.replica.Serving() + 2)
					}
				})
				if err := request(t.Context(), c); err != nil {
					t.Fatalf("within one term: %v", err)
				}
				reelect.Store(c)
				err := request(t.Context(), c)
				if reelect.Load() != nil {
					t.Fatal("the request passed no read barrier")
				}
				if !errors.Is(err, raft.ErrNotLeader) {
					t.Errorf("across terms: %v, want ErrNotLeader", err)
				}
			})
		})
	}
}

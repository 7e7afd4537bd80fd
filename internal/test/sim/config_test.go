package sim

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"os"
	"time"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/base/diskspace"
	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/internal/peer"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/node/bootstrap"
	"github.com/latchkey-db/latchkey/node/member"
	"github.com/latchkey-db/latchkey/placement"
	"github.com/latchkey-db/latchkey/router"
	"github.com/latchkey-db/latchkey/system"
)

// identity is what the node's data directory would say.
func (n *node) identity() datadir.Identity {
	id := datadir.Identity{NodeID: n.id, DataDirID: n.instance, DeploymentID: 7, LogShards: 1}
	listed := n.told
	if listed != nil {
		id.Replica = n.replica
	}
	for first := uint64(1); n.told == nil && first <= n.c.options.size(); first++ {
		listed = append(listed, first)
	}
	for _, node := range listed {
		m := datadir.Member{ID: node, Name: address("node", node), PeerURLs: []string{address("peer", node)}}
		if node == n.id {
			m.PeerURLs = n.urls
		}
		id.Nodes = append(id.Nodes, m)
	}
	return id
}

// config describes the process's member.
func (p *process) config() member.Config {
	n, c, o := p.node, p.node.c, &p.node.c.options
	level := slog.LevelError + 4
	if os.Getenv("RAFTLOG") != "" {
		level = slog.LevelDebug
	}
	var splits [][]byte
	for _, s := range o.splits {
		splits = append(splits, []byte(s))
	}
	heartbeat := 2 * cmp.Or(o.tick, tick)
	if o.unwatched {
		heartbeat /= 2
	}
	return member.Config{
		Identity: n.identity, Keyring: p.keyring(), Name: n.name, Autopilot: o.autopilot, PreferredLeaders: o.preferred,
		Storage: raft.HostConfig{
			DB: p.db, StateFS: n.state, TempDir: "tmp", StateDir: "state", RaftFS: n.raft, Budget: &diskspace.Budget{Usage: n.diskUsage},
			SnapshotEntries: o.snapshotEntries, KeptEntries: o.snapshotEntries / 10, KeptBytes: 1,
			Stall: func(shardID uint64, at string) { c.stall(n.id, shardID, at) }, BeforeSync: p.awaitDisk,
		},
		MarkJournal: func() error { return nil },
		RaftDir:     func(host string) string { return "/" + host },
		Space:       func() diskspace.Level { return diskspace.Level(n.space.Load()) },
		CheckSpace: func(bytes uint64) error {
			if c.diskFull.Load() {
				return &diskspace.ShortError{Required: bytes}
			}
			return nil
		},
		Tick: cmp.Or(o.tick, tick), Heartbeat: heartbeat, Election: p.election(), Timeout: o.timeout(), ReshardSpacing: o.spacing,
		Tokens: userNames{auth.Simple{}}, Compaction: member.Compaction{NearQuota: true},
		Splits: splits, Factor: o.factor, CrossShardWrites: !o.narrow, Fail: p.fail, Hooks: p.hooks(),
		Log: slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: level})).With(slog.Uint64("node", n.id)),
	}
}

// fail ends a process that its peers reject. Any other failure fails the test.
func (p *process) fail(err error) {
	switch {
	case errors.Is(err, peer.ErrRemoved):
		p.sendAway(system.ErrRemoved)
	case errors.Is(err, bootstrap.ErrRefused):
		p.sendAway(system.ErrOtherDataDir)
	default:
		p.node.c.tb.Error(err)
	}
}

func (p *process) hooks() member.Hooks {
	c := p.node.c
	h := member.Hooks{
		ManualLeaders: c.options.scripted, DirectLinks: c.options.scripted, ManualPlacement: !c.options.driver,
		Oracle: func(o member.Oracle) member.Oracle { return oracle{o, p} },
		AdoptCompaction: func(adopt member.AdoptCompaction) member.AdoptCompaction {
			return func(ctx context.Context, rev int64) error {
				for c.compactionHeld.Load() {
					if !pause(ctx, 100*time.Millisecond) {
						return context.Cause(ctx)
					}
				}
				return adopt(ctx, rev)
			}
		},
		Reschedule: func(reschedule func()) func() {
			if c.options.cpuWait == nil {
				return reschedule
			}
			return func() { time.Sleep(c.options.cpuWait(p.node.id)) }
		},
		Frame: c.inspect,
		ReshardStep: func(ctx context.Context, at string) {
			if hook := c.atStep.Load(); hook != nil {
				(*hook)(ctx, at)
			}
			c.stall(p.node.id, 0, at)
		},
	}
	if hides := c.options.hides; hides != nil {
		h.Replicas = func(set router.Replicas) router.Replicas {
			return &hiding{set: set, hides: func(shardID uint64) bool { return hides(p.node.id, shardID) }}
		}
	}
	if c.monitor != nil {
		h.Group = func(g placement.Group) placement.Group { return watchedGroup{g, p} }
	} else if !c.options.unwatched {
		h.Group = func(g placement.Group) placement.Group { return fixedGroup{g} }
	}
	return h
}

// fixedGroup keeps the membership driver idle in a cluster whose members never change. The driver's reads take a mutex
// that dragonboat holds during a stalled apply, and fake time stands still while a goroutine waits for a mutex.
type fixedGroup struct{ placement.Group }

func (fixedGroup) Serving() uint64 { return 0 }

// oracle lets tests interfere with the requests to an oracle on the same node, which bypass the network.
type oracle struct {
	member.Oracle
	p *process
}

func (o oracle) delay(ctx context.Context, count int) {
	if d, id := o.p.node.c.interfere.Load(), o.p.node.id; d != nil && o.IsOracle() {
		pause(ctx, (*d)(call{link: link{id, id}, name: "Ask", shard: shardmap.SystemShard, count: count}).after)
	}
}

func (o oracle) Ask(ctx context.Context, count int, by raft.Leading) (raft.Block, error) {
	if o.p.unnamed.Load() {
		by = raft.Leading{}
	}
	o.delay(ctx, count)
	return o.Oracle.Ask(ctx, count, by)
}

func (o oracle) Newest(ctx context.Context) (raft.Block, error) {
	o.delay(ctx, 0)
	b, err := o.Oracle.Newest(ctx)
	if o.p.node.c.neverQuiet.Load() {
		b.Activity = nil
	}
	return b, err
}

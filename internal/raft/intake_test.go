package raft

import (
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	pvfs "github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/lni/dragonboat/v4/raftpb"
	"github.com/lni/vfs"

	"github.com/latchkey-db/latchkey/internal/base/diskspace"
	"github.com/latchkey-db/latchkey/internal/base/keys"
)

const ballastBytes = 5 << 20

// ballast adds incompressible records to a node's state, enough for two staged tables.
func (c *cluster) ballast(nd *testNode) {
	value := make([]byte, ballastBytes/20)
	for i := range 20 {
		_, _ = rand.Read(value)
		if err := nd.db.Set(append(Prefix(testShard, nd.id), 'k', byte(i)), value, pebble.NoSync); err != nil {
			c.t.Fatal(err)
		}
	}
}

// newLaggingCluster returns a cluster whose odd node is stopped and needs a snapshot.
func newLaggingCluster(t *testing.T) *oddCluster {
	t.Helper()
	c := newOddCluster(t)
	c.add20()
	c.stop(c.odd)
	c.ballast(c.n)
	c.add20()
	c.snapshot(c.n)
	c.add20()
	c.odd.budget = &diskspace.Budget{}
	return c
}

func stagedFiles(fs pvfs.FS) []string {
	names, _ := fs.List("state")
	slices.Sort(names)
	return slices.DeleteFunc(names, func(name string) bool { return !strings.HasPrefix(name, "received-") })
}

// tidy waits until a node has no temporary files.
func (c *cluster) tidy(nd *testNode) {
	c.t.Helper()
	await(c.t, func() bool { return len(stagedFiles(nd.state)) == 0 && nd.budget.Temporary() == 0 })
}

// warnings counts the log lines about a lack of space.
type warnings struct{ atomic.Int64 }

func (w *warnings) Write(line []byte) (int, error) {
	if strings.Contains(string(line), "not enough disk space") && strings.Contains(string(line), "needed_bytes=") {
		w.Add(1)
	}
	return len(line), nil
}

// shortOfSpace gives a node room for the first staged table only, and returns its free space.
func shortOfSpace(nd *testNode, w *warnings) *atomic.Uint64 {
	var free atomic.Uint64
	free.Store(2*ballastBytes - 1<<20)
	b := &diskspace.Budget{}
	b.Usage = func() (pvfs.DiskUsage, error) {
		return pvfs.DiskUsage{TotalBytes: 1 << 30, AvailBytes: free.Load() - b.Temporary()*257/256}, nil // files take whole blocks
	}
	nd.budget, nd.log = b, slog.New(slog.NewTextHandler(w, nil))
	return &free
}

func TestSnapshotIsStoredOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newLaggingCluster(t)
		defer c.close()
		var sent disks
		var counted uint64
		c.odd.reloads = func() {
			sent, counted = disks{copyState(t, c.odd.state), copyRaft(t, c.odd.raftFS)}, c.odd.budget.Temporary()
		}
		c.start(c.odd)
		c.add20()
		c.tidy(c.odd)
		c.stop(c.odd)
		c.odd.reloads = nil
		info, err := sent.raft.Stat(snapshotFile(t, sent.raft, "/raft"))
		tables := stagedFiles(sent.state)
		if err != nil || info.Size() > 2<<10 || len(tables) != 2 || counted < ballastBytes {
			t.Fatalf("dragonboat stored %d bytes (%v), beside the tables %v of %d bytes", info.Size(), err, tables, counted)
		}

		path := "state/" + tables[1]
		gone, zeroed := disks{copyState(t, sent.state), sent.raft}, disks{copyState(t, sent.state), sent.raft}
		if err := gone.state.Remove(path); err != nil {
			t.Fatal(err)
		}
		c.refused("missing table", gone, path)
		if err := pvfs.LimitedCopy(gone.state, "state/"+tables[0], path, 100); err != nil {
			t.Fatal(err)
		}
		c.refused("short table", gone, path)
		f, err := zeroed.state.OpenReadWrite(path, pvfs.WriteCategoryUnspecified)
		if err == nil {
			_, err = f.WriteAt(make([]byte, 16), 1000)
		}
		if err != nil || f.Close() != nil {
			t.Fatal(err)
		}
		c.refused("damaged table", zeroed, path)
	})
}

// The power fails before each write to the state's disk, from the start of the node until the snapshot is loaded.
func TestPowerCutWhileReceiving(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newLaggingCluster(t)
		defer c.close()
		disk := pvfs.NewCrashableMem()
		if _, err := pvfs.Clone(c.odd.state, disk, "state", "state", pvfs.CloneSync); err != nil {
			t.Fatal(err)
		}
		if root, err := disk.OpenDir(""); err != nil || root.Sync() != nil || root.Close() != nil {
			t.Fatal(err)
		}
		var mu sync.Mutex
		var cuts []disks
		var receiving atomic.Bool
		// The log is copied as it is when the snapshot arrives and when it is recorded.
		log := copyRaft(t, c.odd.raftFS)
		cut := func() {
			mu.Lock()
			defer mu.Unlock()
			cuts = append(cuts, disks{disk.CrashClone(pvfs.CrashCloneCfg{}), log})
		}
		c.odd.reloads = func() {
			mu.Lock()
			defer mu.Unlock()
			log = copyRaft(t, c.odd.raftFS)
		}
		c.odd.state = errorfs.Wrap(disk, errorfs.InjectorFunc(func(op errorfs.Op) error {
			if strings.Contains(op.Path, "received-") {
				receiving.Store(true)
			}
			if receiving.Load() && (op.Kind == errorfs.OpFileSync || op.Kind == errorfs.OpFileSyncData || op.Kind == errorfs.OpLink) {
				cut()
			}
			return nil
		}))
		c.start(c.odd)
		await(t, func() bool { return c.odd.m.get("x") == c.count })
		c.tidy(c.odd)
		receiving.Store(false)
		cut()
		c.stop(c.odd)
		c.odd.reloads = nil
		if len(cuts) < 6 {
			t.Fatalf("only %d power cuts", len(cuts))
		}
		for i, d := range cuts {
			// A new term makes the leader forget what the node acknowledged after this cut.
			c.stop(c.n)
			c.start(c.n)
			c.n, _ = c.leader(0)
			c.use(d)
			if err := c.open(c.odd); err != nil {
				t.Fatalf("power cut %d: %v", i, err)
			}
			c.add20()
			c.tidy(c.odd)
			c.stop(c.odd)
		}
	})
}

func TestSnapshotWaitsForSpace(t *testing.T) {
	for _, voter := range []bool{true, false} {
		t.Run(fmt.Sprint("voter=", voter), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { waitForSpace(t, voter) })
		})
	}
}

func waitForSpace(t *testing.T, voter bool) {
	t.Helper()
	c := newLaggingCluster(t)
	defer c.close()
	nd, maxStreams := c.odd, int64(1)
	if !voter {
		nd, maxStreams = &testNode{id: 4, raftFS: vfs.NewMem(), state: pvfs.NewMem(), joins: true}, 8
		c.nodes = append(c.nodes, nd)
	}
	var warned warnings
	free := shortOfSpace(nd, &warned)
	c.start(nd)
	if !voter {
		c.addNonVoting(nd.id)
	}
	await(t, func() bool { return warned.Load() > 0 })
	before := c.net.streams.Load()
	for range 200 {
		c.n.r.Resend(nd.id)
		time.Sleep(100 * time.Millisecond)
	}
	c.tidy(nd)
	if n := c.net.streams.Load() - before; n >= maxStreams || warned.Load() != 1 || nd.host.NeededBytes() <= free.Load() {
		t.Errorf("%d more transfers, %d warnings, %d bytes needed", n, warned.Load(), nd.host.NeededBytes())
	}
	free.Store(nd.host.NeededBytes())
	await(t, func() bool { return nd.m.get("x") == c.count && nd.host.NeededBytes() == 0 })
	c.tidy(nd)
}

func TestAbandonedTransferIsRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newLaggingCluster(t)
		defer c.close()
		var cut atomic.Bool
		pass := func(part *raftpb.Chunk) bool {
			cut.CompareAndSwap(false, part.IsLastChunk())
			return !cut.Load()
		}
		c.net.chunks.Store(&pass)
		c.start(c.odd)
		await(t, func() bool { return cut.Load() && len(stagedFiles(c.odd.state)) > 0 })
		c.net.isolate(c.addr(c.odd.id))
		time.Sleep(transferTimeout)
		c.tidy(c.odd)
	})
}

func TestDamagedStreamIsResent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newLaggingCluster(t)
		defer c.close()
		var damaged atomic.Bool
		pass := func(part *raftpb.Chunk) bool {
			if part.ChunkId == 2 && damaged.CompareAndSwap(false, true) {
				part.Data[7]++
			}
			return true
		}
		c.net.chunks.Store(&pass)
		c.start(c.odd)
		c.add20()
		c.tidy(c.odd)
		if !damaged.Load() {
			t.Error("no chunk was damaged")
		}
	})
}

// record has the odd node catch up by a snapshot, and returns the chunks.
func (c *oddCluster) record() []raftpb.Chunk {
	var parts []raftpb.Chunk
	pass := func(part *raftpb.Chunk) bool {
		if part.ChunkId == 0 {
			parts = nil
		}
		parts = append(parts, *part)
		return true
	}
	c.net.chunks.Store(&pass)
	c.start(c.odd)
	c.add20()
	c.tidy(c.odd)
	return parts
}

func TestIgnoredSnapshotIsRemoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newLaggingCluster(t)
		defer c.close()
		conn := chunkStream{c.net.wire(nodeHostID(c.n.id), c.addr(c.n.id)), c.addr(c.odd.id)}
		parts := c.record()
		c.add20()
		for _, part := range parts {
			part.Index++ // an entry that the node has committed since
			if err := conn.Send(raftpb.MustMarshal(&part)); err != nil {
				t.Fatal(err)
			}
		}
		c.tidy(c.odd)
		c.add20()
	})
}

// An earlier release passed the whole stream to dragonboat.
func TestStoredStreamIsLoaded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newLaggingCluster(t)
		defer c.close()
		sent := disks{state: copyState(t, c.odd.state)}
		c.odd.reloads = func() { sent.raft = copyRaft(t, c.odd.raftFS) }
		var stream []byte
		for _, part := range c.record() {
			stream = append(stream, part.Data...)
		}
		c.stop(c.odd)
		c.odd.reloads = nil
		rewrite(t, sent.raft, snapshotFile(t, sent.raft, "/raft"), func([]byte) []byte { return stream })
		c.use(sent)
		c.net.isolate(c.addr(c.odd.id))
		c.start(c.odd)
		if got := c.odd.m.get("x"); got != c.count {
			t.Errorf("x is %d", got)
		}
	})
}

// The reader of streams, which is all that earlier releases have, refuses a receipt.
func TestReceiptIsNoStream(t *testing.T) {
	b := receipt{index: 7, tables: []stagedTable{{1, 2}}}.encode()
	if err := copyRecords(nil, nil, strings.NewReader(string(b)), nil); err == nil || !strings.Contains(err.Error(), receiptName) {
		t.Errorf("read as a stream: %v", err)
	}
	if _, err := decodeReceipt(binary.BigEndian.AppendUint64([]byte(receiptName+"2\n"), 7)); !errors.Is(err, keys.ErrNewer) {
		t.Errorf("a later format: %v", err)
	}
}

// A replica that starts deletes incomplete snapshots, so it must receive none before.
func TestPartsOfSnapshotsWaitForTheStart(t *testing.T) {
	h := &Host{replicas: map[uint64]*Replica{2: {replicaID: 3}}}
	if h.receive(raftpb.Chunk{ShardID: 1, ReplicaID: 3}, nil) || h.receive(raftpb.Chunk{ShardID: 2, ReplicaID: 4}, nil) {
		t.Error("a chunk was taken for a replica that does not run")
	}
}

func TestDiskFillsDuringTheLastTable(t *testing.T) {
	free := uint64(2 * ballastBytes)
	budget := &diskspace.Budget{Usage: func() (pvfs.DiskUsage, error) {
		defer func() { free = 0 }()
		return pvfs.DiskUsage{TotalBytes: 1 << 30, AvailBytes: free}, nil
	}}
	w := tableWriter{files: staging{fs: pvfs.NewMem(), dir: "state"}, claim: budget.Claim(diskspace.SnapshotMargin)}
	if err := w.finish(w.Set([]byte("k"), nil)); err != nil || !w.measuring || len(stagedFiles(w.files.fs)) > 0 {
		t.Errorf("the snapshot was kept: %v, %v", stagedFiles(w.files.fs), err)
	}
}

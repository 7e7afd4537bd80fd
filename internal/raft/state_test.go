package raft

import (
	"bytes"
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	raftvfs "github.com/lni/vfs"
)

// stateDisk is a state on a file system that keeps only synced data after a crash.
type stateDisk struct {
	t  *testing.T
	fs *vfs.MemFS
	db *pebble.DB
}

func (d *stateDisk) open(o *pebble.Options) {
	d.t.Helper()
	var err error
	if d.db, err = pebble.Open("state", o); err != nil {
		d.t.Fatal(err)
	}
}

// crash simulates a power loss.
func (d *stateDisk) crash() {
	d.t.Helper()
	left := d.fs.CrashClone(vfs.CrashCloneCfg{})
	d.must(d.db.Close())
	d.fs = left
	d.open(StateOptions(d.fs, quietPebble{}))
}

func (d *stateDisk) must(err error) {
	d.t.Helper()
	if err != nil {
		d.t.Fatal(err)
	}
}

// holds checks the value of a key, nil for none.
func (d *stateDisk) holds(key string, want []byte) {
	d.t.Helper()
	got, closer, err := d.db.Get([]byte(key))
	if errors.Is(err, pebble.ErrNotFound) {
		if want != nil {
			d.t.Errorf("%s is lost", key)
		}
		return
	}
	d.must(err)
	if !bytes.Equal(got, want) {
		d.t.Errorf("%s is %q, want %q", key, got, want)
	}
	d.must(closer.Close())
}

// Flushed writes survive a crash. The write-ahead log of an earlier version's state is replayed, once.
func TestStateHasNoLog(t *testing.T) {
	d := &stateDisk{t: t, fs: vfs.NewCrashableMem()}
	d.open(&pebble.Options{FS: d.fs, FormatMajorVersion: pebble.FormatNewest, Logger: quietPebble{}})
	d.must(d.db.Set([]byte("a"), []byte("logged"), pebble.Sync))
	d.crash()
	d.holds("a", []byte("logged"))
	d.must(d.db.Set([]byte("a"), []byte("new"), pebble.NoSync))
	d.must(NewSyncer(d.db).Sync())
	d.must(d.db.Set([]byte("b"), []byte("unsynced"), pebble.NoSync))
	d.crash()
	d.holds("a", []byte("new"))
	d.holds("b", nil)
}

// The state has no write-ahead log, so it must be flushed before the Raft log is compacted.
func TestCompactedWritesSurviveAPowerLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, disk := newCluster(t, 0), vfs.NewCrashableMem()
		defer c.close()
		nd := &testNode{id: 1, raftFS: raftvfs.NewMem(), state: disk}
		c.nodes = append(c.nodes, nd)
		c.start(nd)
		c.leader(0)
		const writes = 10
		for range writes {
			if _, err := c.add(nd, "x"); err != nil {
				t.Fatal(err)
			}
		}
		compacted := nd.r.Applied() - 1
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := nd.r.compactTo(ctx, compacted); err != nil {
			t.Fatal(err)
		}
		log, err := nd.host.nh.GetLogReader(testShard)
		if err != nil {
			t.Fatal(err)
		}
		await(t, func() bool {
			first, _ := log.GetRange()
			return first > compacted
		})

		nd.state = disk.CrashClone(vfs.CrashCloneCfg{})
		c.stop(nd)
		c.start(nd)
		c.leader(0)
		if got := nd.m.get("x"); got != writes {
			t.Errorf("%d of %d writes survived", got, writes)
		}
	})
}

// A loaded snapshot survives a crash intact, and none of the unflushed state that it replaced returns.
func TestReceivedStateIsDurable(t *testing.T) {
	from := &stateDisk{t: t, fs: vfs.NewCrashableMem()}
	from.open(StateOptions(from.fs, quietPebble{}))
	prefix := Prefix(2, 1)
	key := func(s string) []byte { return append(bytes.Clone(prefix), s...) }
	from.must(from.db.Set(key("k1"), []byte("received"), pebble.NoSync))
	var sent bytes.Buffer
	snap := from.db.NewSnapshot()
	from.must(errors.Join(writeSnapshot(snap, prefix, &sent, nil), snap.Close(), from.db.Close()))

	d := &stateDisk{t: t, fs: vfs.NewCrashableMem()}
	d.open(StateOptions(d.fs, quietPebble{}))
	d.must(d.db.Set(key("k1"), []byte("mine"), pebble.NoSync))
	d.must(d.db.Set(key("k2"), []byte("mine"), pebble.NoSync))
	d.must(readSnapshot(d.db, d.fs, "tmp", prefix, &sent, nil))
	d.crash()
	d.holds(string(key("k1")), []byte("received"))
	d.holds(string(key("k2")), nil)
	d.must(d.db.Close())
}

// Earlier releases must be able to open the state, whichever Pebble this one is built with.
func TestStateFormatIsPinned(t *testing.T) {
	if got := StateOptions(nil, quietPebble{}).FormatMajorVersion; got != 24 {
		t.Errorf("the state has Pebble format %d", got)
	}
}

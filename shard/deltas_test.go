package shard

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/shard/commit"
)

// A compaction leaves no deltas. Key locks survive a restart either way.
func TestWhenDeltasAreWritten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDataCluster(t, 1)
		defer c.close()
		nd, _ := c.leader(0)
		d := nd.data
		prepare := func(counter uint64) raft.Command {
			p := commit.Prepare{ID: commit.ID{Node: 2, Boot: 1, Counter: counter}, Open: 1, Primary: 77, Reads: keys.NewSet(keys.Span{})}
			return raft.Command{Kind: raft.Kind(kindPrepareAnnouncing), Revision: 10, Payload: p.Append(appendChecks(nil, nil, nil))}
		}
		for _, step := range []struct {
			name          string
			command       raft.Command
			holds, deltas int
		}{
			{"the first Prepare", prepare(1), 1, 2},
			{"a compaction", raft.Command{Kind: raft.Kind(kindAdoptCompaction), Payload: []byte{2}}, 1, 0},
		} {
			d.replica.Between(func() { applyOrdered(t, d, step.command) })
			if n := countKeys(t, d.db, append(slices.Clip(d.prefix), 'd')); n != step.deltas {
				t.Errorf("%s: %d deltas, want %d", step.name, n, step.deltas)
			}
			again, err := open(d.db, d.replica.ShardID(), d.replica.ReplicaID())
			if err != nil {
				t.Fatal(err)
			}
			if holds, held := again.Unresolved().KeyLocks, len(again.transactions.AllHeld()); holds != step.holds || held != step.holds {
				t.Errorf("%s: %d holds of %d transactions, want %d", step.name, holds, held, step.holds)
			}
		}
	})
}

// applyOrdered applies a batch of one command as an ordered shard.
func applyOrdered(t *testing.T, d *Data, c raft.Command) {
	t.Helper()
	b := d.db.NewBatch()
	run, ok := d.Apply(b).(*dataRun)
	if !ok {
		t.Fatal("another run")
	}
	run.setDescriptor(Descriptor{Owned: keys.NewSet(keys.Span{}), Ordered: true})
	_, rejected, failed := run.Command(c, false)
	if err := errors.Join(rejected, failed, run.Finish(), b.Commit(pebble.NoSync), b.Close()); err != nil {
		t.Fatal(err)
	}
	run.Publish()
}

func countKeys(t *testing.T, db *pebble.DB, prefix []byte) (n int) {
	t.Helper()
	iter, err := db.NewIter(&pebble.IterOptions{LowerBound: prefix, UpperBound: keys.PrefixEnd(prefix)})
	if err != nil {
		t.Fatal(err)
	}
	for ok := iter.First(); ok; ok = iter.Next() {
		n++
	}
	if err := iter.Close(); err != nil {
		t.Fatal(err)
	}
	return n
}

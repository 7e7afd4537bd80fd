package recovery

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/shard"
)

// readShards chooses the shard from which each position is recovered: the newest that a surviving log shows
// as active. The map is not trusted, because the system shard's surviving log may end before a reshard
// whose targets have taken writes, or after one of which no target survives. With drop,
// positions without such a shard stay without an owner.
func (r *Recovered) readShards(offline *shard.Offline, drop bool) error {
	ids := slices.Collect(maps.Keys(r.system.Shards))
	for _, o := range r.directories {
		ids = slices.AppendSeq(ids, maps.Keys(o.replicas[dataHost]))
	}
	slices.Sort(ids)
	r.owners = shardmap.Map{{Start: []byte{}}} // shard 0 stands for no owner
	for _, id := range slices.Backward(slices.Compact(ids)) {
		if r.uncovered() < 0 {
			break
		}
		// A node may have stopped while it wiped the target of an aborted reshard.
		if err := r.readShard(offline, id); err != nil && !r.system.Aborted(id) {
			return err
		}
	}
	slices.Reverse(r.Shards[1:])
	r.Lost = r.lost()
	if len(r.Lost) == 0 || drop {
		return nil
	}
	var missing []string
	for _, l := range r.Lost {
		missing = append(missing, fmt.Sprintf("shard %d, which was on %q", l.ID, l.Nodes))
	}
	return fmt.Errorf("%w: none has a replica of %s; pass more directories, or --drop-missing to give up these keys",
		ErrNotCovered, strings.Join(missing, ", or of "))
}

// lost returns the shards of the map that have positions without an owner, in key order.
func (r *Recovered) lost() (lost []Lost) {
	uncovered := r.owners.Owned(0)
	for _, s := range r.system.Map.Ranges() {
		if !slices.ContainsFunc(r.system.Map.Owned(s.Shard), uncovered.Overlaps) {
			continue
		}
		l := Lost{ID: s.Shard, Keys: s.Keys}
		for _, node := range r.system.StoringNodes(s.Shard) {
			l.Nodes = append(l.Nodes, r.system.Nodes[node].Name)
		}
		slices.Sort(l.Nodes)
		lost = append(lost, l)
	}
	return lost
}

// uncovered returns the index of the first span without an owner, or -1.
func (r *Recovered) uncovered() int {
	return slices.IndexFunc(r.owners, func(p shardmap.Span) bool { return p.Shard == 0 })
}

// readShard replays the newest log of a data shard, and takes the shard if it owns something that no newer
// one does.
func (r *Recovered) readShard(offline *shard.Offline, id uint64) error {
	var newest *replica
	for _, o := range r.directories {
		replica, err := o.replica(dataHost, id)
		// A node may have stopped while it wiped a removed replica, or loaded the first snapshot of a new one.
		if stored := o.replicas[dataHost][id]; err != nil && !r.system.Dropped(id, stored) && stored != r.system.Shards[id].Joining {
			return fmt.Errorf("%w; or %s", err, leaveOut)
		}
		if err != nil {
			delete(o.replicas[dataHost], id) // it may vote, but its log was not compared
		}
		r.noteDamage(replica, dataHost)
		if replica != nil && (newest == nil || newest.Last().Before(replica.Last())) {
			newest = replica
		}
	}
	if newest == nil {
		return nil
	}
	d, err := offline.Add(newest.of.state.DB, newest.Offline)
	if err != nil {
		return fmt.Errorf("%s: %w; or %s", newest.of.Path, err, leaveOut)
	}
	owned := d.Descriptor().Owned
	if !d.Descriptor().HasDescriptor() && r.system.Initial(id) && newest.Last().Index > 0 {
		// One of the first shards, which had not served yet. A replica that joins has no log before its snapshot.
		owned = r.system.Map.Owned(id)
	}
	if !r.claim(id, owned) {
		offline.Remove(id)
		return nil
	}
	if _, retired := r.system.Retired[id]; retired || r.partlyReplaced(owned, id) {
		r.Superseded = append(r.Superseded, id)
	}
	r.data[id] = d
	return r.took(newest, dataHost, d.Store().Rev())
}

// partlyReplaced reports whether a newer shard owns some of a shard's positions. Its reshard was then committed.
func (r *Recovered) partlyReplaced(owned keys.Set, id uint64) bool {
	return slices.ContainsFunc(owned, func(s keys.Span) bool { return !r.owners.Owned(id).Covers(s) })
}

// claim gives a shard those of its positions that have no owner yet, and reports whether there are any.
func (r *Recovered) claim(id uint64, owned keys.Set) (claimed bool) {
	for _, span := range owned {
		for _, border := range [][]byte{span.Start, span.End} {
			at, found := slices.BinarySearchFunc(r.owners, border, func(p shardmap.Span, border []byte) int { return bytes.Compare(p.Start, border) })
			if !found {
				r.owners = slices.Insert(r.owners, at, shardmap.Span{Start: border, Shard: r.owners[at-1].Shard})
			}
		}
	}
	for i, p := range r.owners {
		if p.Shard == 0 && owned.Contains(p.Start) {
			r.owners[i].Shard, claimed = id, true
		}
	}
	return claimed
}

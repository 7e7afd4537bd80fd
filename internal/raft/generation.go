package raft

import (
	"slices"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/latchkey-db/latchkey/internal/raft/raftid"
)

// byReplica converts the keys of a map from Raft IDs to replica IDs. It may return its argument.
func byReplica[V any](byRaftID map[uint64]V) map[uint64]V {
	for id := range byRaftID {
		if id < raftid.Generation {
			continue
		}
		converted := make(map[uint64]V, len(byRaftID))
		for raftID, v := range byRaftID {
			converted[raftid.Replica(raftID)] = v
		}
		return converted
	}
	return byRaftID
}

// latestIn returns a replica's highest Raft ID in a map, or 0.
func latestIn[V any](byRaftID map[uint64]V, replicaID uint64) (raftID uint64) {
	for id := range byRaftID {
		if raftid.Replica(id) == replicaID {
			raftID = max(raftID, id)
		}
	}
	return raftID
}

// raftIDIn returns a replica's Raft ID in membership m, which may be nil. For a removed replica, that is its last Raft
// ID. For a new or demoted replica, it is the Raft ID under which to add it.
func raftIDIn(m *dragonboat.Membership, replicaID uint64) uint64 {
	if m == nil {
		return replicaID
	}
	if id := max(latestIn(m.Nodes, replicaID), latestIn(m.NonVotings, replicaID)); id != 0 {
		return id
	}
	id := max(replicaID, latestIn(m.Removed, replicaID))
	if id/raftid.Generation%2 == 1 {
		id += raftid.Generation
	}
	return id
}

// membersOf translates dragonboat's membership to replica IDs.
func membersOf(m *dragonboat.Membership) Members {
	members := Members{
		Version: m.ConfigChangeID, Voters: byReplica(m.Nodes), NonVoting: byReplica(m.NonVotings),
		Removed: make(map[uint64]struct{}), Demoted: make(map[uint64]bool),
	}
	for id := range byReplica(m.Removed) {
		if _, gone := m.Removed[raftIDIn(m, id)]; gone {
			members.Removed[id] = struct{}{}
		} else if members.Voters[id] == "" && members.NonVoting[id] == "" {
			members.Demoted[id] = true
		}
	}
	return members
}

// sharedLog stores the log, vote and snapshot of all of a replica's Raft IDs under its replica ID. Only bootstrap
// records are stored per Raft ID, so RemoveNodeData for a later Raft ID deletes nothing else.
type sharedLog struct{ raftio.ILogDB }

// SaveRaftState saves the updates after translating their Raft IDs to replica IDs.
func (l sharedLog) SaveRaftState(updates []raftpb.Update, worker uint64) error {
	return l.ILogDB.SaveRaftState(withReplicaIDs(updates), worker)
}

// SaveSnapshots saves snapshot records after translating their Raft IDs to replica IDs.
func (l sharedLog) SaveSnapshots(updates []raftpb.Update) error {
	return l.ILogDB.SaveSnapshots(withReplicaIDs(updates))
}

// GetSnapshot returns the replica's snapshot.
func (l sharedLog) GetSnapshot(shardID, raftID uint64) (raftpb.Snapshot, error) {
	return l.ILogDB.GetSnapshot(shardID, raftid.Replica(raftID))
}

// ReadRaftState returns the replica's term, vote and range of entries.
func (l sharedLog) ReadRaftState(shardID, raftID, snapshotIndex uint64) (raftio.RaftState, error) {
	return l.ILogDB.ReadRaftState(shardID, raftid.Replica(raftID), snapshotIndex)
}

// IterateEntries reads the replica's entries.
func (l sharedLog) IterateEntries(to []raftpb.Entry, size, shardID, raftID, low, high, maxSize uint64) ([]raftpb.Entry, uint64, error) {
	return l.ILogDB.IterateEntries(to, size, shardID, raftid.Replica(raftID), low, high, maxSize)
}

// RemoveEntriesTo compacts the replica's log.
func (l sharedLog) RemoveEntriesTo(shardID, raftID, index uint64) error {
	return l.ILogDB.RemoveEntriesTo(shardID, raftid.Replica(raftID), index)
}

func withReplicaIDs(updates []raftpb.Update) []raftpb.Update {
	for i := range updates {
		if id := updates[i].ReplicaID; id >= raftid.Generation {
			updates = slices.Clone(updates) // copy first: dragonboat still uses the original slice
			updates[i].ReplicaID = raftid.Replica(id)
		}
	}
	return updates
}

// storedRaftIDs returns the Raft IDs of a replica that have a bootstrap record, in rising order. The first is the replica ID.
func (r *Replica) storedRaftIDs() ([]uint64, error) {
	list, err := r.host.logs.ListNodeInfo()
	ids := []uint64{r.replicaID}
	for _, n := range list {
		if n.ShardID == r.shardID && n.ReplicaID >= raftid.Generation && raftid.Replica(n.ReplicaID) == r.replicaID {
			ids = append(ids, n.ReplicaID)
		}
	}
	slices.Sort(ids)
	return ids, err
}

package raft

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"github.com/lni/dragonboat/v4"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/raft/raftid"
)

// Stop stops one replica for good, and returns when its machine is no longer called. Calls that wait get
// ErrStopped or ErrTimeout.
func (h *Host) Stop(r *Replica) error {
	h.mu.Lock()
	delete(h.replicas, r.shardID)
	h.mu.Unlock()
	h.joining.Delete(r.shardID)
	r.close()
	return r.unload()
}

// unload stops dragonboat's replica, and waits until no worker uses it.
func (r *Replica) unload() error {
	// Dragonboat has already stopped a replica that was removed from its group.
	if err := r.nh.StopReplica(r.shardID, r.raftID.Load()); err != nil && !errors.Is(err, dragonboat.ErrShardNotFound) {
		return fmt.Errorf("stop shard %d: %w", r.shardID, err)
	}
	<-r.unloaded
	return nil
}

// Stored returns the replicas that have a log on this host, running or not: replica IDs by shard ID.
func (h *Host) Stored() (map[uint64]uint64, error) {
	list, err := h.logs.ListNodeInfo()
	if err != nil {
		return nil, fmt.Errorf("list replicas: %w", err)
	}
	stored := make(map[uint64]uint64, len(list))
	for _, n := range list {
		stored[n.ShardID] = raftid.Replica(n.ReplicaID)
	}
	return stored, nil
}

// Wipe deletes the state and the log of a stopped replica. A wiped replica must never restart, because it could vote
// twice in a term. So the caller must first record the removal in the host's Pebble, which Wipe flushes.
//
// The log is deleted last. After a crash, Stored therefore still lists a partly wiped replica, and the caller can repeat Wipe.
func (h *Host) Wipe(ctx context.Context, shardID, replicaID uint64) error {
	prefix := Prefix(shardID, replicaID)
	err := h.cfg.DB.DeleteRange(prefix, keys.PrefixEnd(prefix), pebble.NoSync)
	if err == nil {
		err = h.cfg.Syncer.Sync()
	}
	if err == nil {
		err = h.staging(shardID, replicaID).removeExcept(0)
	}
	if err == nil {
		err = h.removeLog(ctx, shardID, replicaID)
	}
	if err != nil {
		return fmt.Errorf("wipe shard %d: %w", shardID, err)
	}
	return nil
}

// removeLog removes a replica's log and its snapshot directory, which dragonboat would keep as a tombstone.
func (h *Host) removeLog(ctx context.Context, shardID, replicaID uint64) error {
	var err error
	waited := poll(ctx, func() bool {
		err = h.nh.RemoveData(shardID, replicaID)
		return !errors.Is(err, dragonboat.ErrShardNotStopped)
	})
	if waited != nil || err != nil {
		return errors.Join(waited, err)
	}
	return h.removeSnapshots(shardID, replicaID)
}

// removeSnapshots removes the snapshot directory of a Raft ID.
func (h *Host) removeSnapshots(shardID, raftID uint64) error {
	fs := raftFS(h.cfg)
	parts, err := fs.List(h.logs.root)
	for _, part := range parts {
		if strings.HasPrefix(part, "snapshot-part-") {
			err = errors.Join(err, fs.RemoveAll(fs.PathJoin(h.logs.root, part, fmt.Sprintf("snapshot-%d-%d", shardID, raftID))))
		}
	}
	return err
}

package raft

import (
	"context"
	"errors"
	"fmt"

	"github.com/lni/dragonboat/v4"
	"golang.org/x/sync/errgroup"
)

// LogBytes returns the size of the host's log on disk.
func (h *Host) LogBytes() uint64 { return h.logs.log.DiskBytes() }

// ReclaimLog compacts the log of every replica as far as its responsive followers allow, and
// returns the space to the file system.
func (h *Host) ReclaimLog(ctx context.Context) error {
	ctx, cancel := context.WithTimeoutCause(ctx, compactTimeout, ErrTimeout)
	defer cancel()
	var group errgroup.Group
	for _, r := range h.running() {
		group.Go(func() error { return r.reclaimLog(ctx) })
	}
	return errors.Join(group.Wait(), h.logs.write(h.logs.log.Shrink))
}

// reclaimLog compacts one replica's log. It succeeds if the replica stops meanwhile, for example after a reshard.
func (r *Replica) reclaimLog(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	unlink := context.AfterFunc(r.ctx, cancel)
	defer unlink()
	if err := r.compactApplied(ctx); r.ctx.Err() == nil {
		return err
	}
	return nil
}

// compactApplied drops the applied entries that no responsive follower needs.
func (r *Replica) compactApplied(ctx context.Context) error {
	if err := poll(ctx, func() bool { return r.compacting.CompareAndSwap(false, true) }); err != nil {
		return err
	}
	defer r.compacting.Store(false)
	log, err := r.nh.GetLogReader(r.shardID)
	if err != nil {
		return fmt.Errorf("read log of shard %d: %w", r.shardID, err)
	}
	dropped := func() uint64 {
		first, _ := log.GetRange()
		return first - 1
	}
	applied := r.Applied()
	if index := min(max(applied, 1)-1, r.slowestFollower()); index > dropped() {
		err := r.compactTo(ctx, index)
		if errors.Is(err, dragonboat.ErrRejected) {
			r.proposeNoop() // dragonboat compacts only once per applied index, so advance the index for the next call
			return nil
		}
		if err != nil {
			return err
		}
		r.snapshotIndex.Store(applied)
		if err := poll(ctx, func() bool { return dropped() >= index }); err != nil {
			return err
		}
	}
	// Remove the entries now. Dragonboat does so asynchronously, too late for the caller to reclaim their space.
	return r.host.logs.RemoveEntriesTo(r.shardID, r.replicaID, dropped())
}

package raft

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
)

// errNotInLog is returned for an entry that a snapshot has replaced.
var errNotInLog = errors.New("the entry is not in the log")

// AwaitCommitted waits until this replica's own log has the entry at index as a committed one.
func (r *Replica) AwaitCommitted(ctx context.Context, index uint64) error {
	for {
		saved := r.host.durable.NextSave()
		if r.Committed() >= index {
			return nil
		}
		select {
		case <-saved:
		case <-r.ctx.Done():
			return ErrStopped
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// EachCommand calls fn for the commands of a committed entry, including those that apply will ignore.
func (r *Replica) EachCommand(index uint64, fn func(Command)) error {
	entries, _, err := r.host.logs.IterateEntries(nil, 0, r.shardID, r.replicaID, index, index+1, maxBatchBytes)
	switch {
	case err != nil:
		return fmt.Errorf("read entry %d: %w", index, err)
	case len(entries) == 0:
		return errNotInLog
	case entries[0].Type == raftpb.ConfigChangeEntry, len(entries[0].Cmd) == 0:
		return nil
	case entries[0].Type != raftpb.EncodedEntry, entries[0].Cmd[0] != 0:
		return errBadEntry // dragonboat puts a zero byte before an uncompressed proposal
	}
	var reader entryReader
	kind, err := reader.open(entries[0].Cmd[1:])
	switch {
	case err != nil, kind == entryBegin:
		return err
	case kind != entryBatch && kind != entryRevisionBatch:
		return errBadEntry
	}
	h, err := reader.batchHeader(kind == entryRevisionBatch)
	if err != nil {
		return err
	}
	for range h.count {
		c, err := reader.command(h.hasRevisions)
		if err != nil {
			return err
		}
		fn(c)
	}
	return nil
}

// ApplyDelay returns the age of this leader's oldest proposal that is not applied, or 0.
func (r *Replica) ApplyDelay() time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case !r.applyingSince.IsZero():
		return time.Since(r.applyingSince)
	case len(r.flight) > 0:
		return time.Since(r.flight[0].proposed)
	}
	return 0
}

package system

import (
	"context"

	"github.com/latchkey-db/latchkey/internal/raft"
)

// Leader has the calls that only the system shard's leader serves. Calls are not retried. A call
// returns raft.ErrNotLeader if it finds no leader, and raft.ErrNotApplied if it is known to have
// had no effect.
type Leader interface {
	// Propose replicates and applies a command. A replica that has applied the entry at index has
	// applied the command.
	Propose(ctx context.Context, kind raft.Kind, payload []byte) (result any, index uint64, err error)
	// Confirm is a read barrier: the leader confirms its leadership. A replica that has applied the
	// entry at index has everything that was acknowledged before the call.
	Confirm(ctx context.Context) (index uint64, err error)
	// Ask and CheckClaims call the oracle; see raft.Oracle. voted is the caller's report of the term of its
	// own replica, or zero for none.
	Ask(ctx context.Context, count int, by raft.Leading, voted raft.Voted) (raft.Block, error)
	CheckClaims(ctx context.Context, claims []raft.Claim) (since raft.Since, proved []bool, err error)
}

// Here returns this node's replica of the system shard as a Leader, whether or not it leads.
func (c *Cluster) Here() Leader { return here{c} }

// here implements Leader with the local replica.
type here struct{ c *Cluster }

// Propose replicates and applies a command.
func (h here) Propose(ctx context.Context, kind raft.Kind, payload []byte) (result any, index uint64, err error) {
	result, err = h.c.replica.Propose(ctx, kind, payload)
	return result, h.c.replica.Applied(), err
}

// Confirm confirms that this node leads.
func (h here) Confirm(ctx context.Context) (index uint64, err error) {
	err = h.c.replica.Confirm(ctx)
	return h.c.replica.Applied(), err
}

// Ask requests revisions from this node's oracle.
func (h here) Ask(ctx context.Context, count int, by raft.Leading, voted raft.Voted) (raft.Block, error) {
	return h.c.askHere(ctx, count, by, voted)
}

// CheckClaims checks claims at this node's oracle.
func (h here) CheckClaims(ctx context.Context, claims []raft.Claim) (since raft.Since, proved []bool, err error) {
	return h.c.checkClaimsHere(ctx, claims)
}

// caller returns a raft.Caller that sends calls to the system shard's leader.
func (c *Cluster) caller() *raft.Caller[Leader] {
	caller := &raft.Caller[Leader]{Replica: c.replica, Here: here{c}, Timeout: c.timeout}
	if c.remote != nil {
		caller.Elsewhere = func() (Leader, bool) {
			l := c.remote()
			return l, l != nil
		}
	}
	return caller
}

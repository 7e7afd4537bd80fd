package shard

import (
	"context"

	"github.com/latchkey-db/latchkey/internal/raft"
)

// Forward replicates a command that may wait, if another node leads the shard. This replica reports the outcome. send
// delivers the command to the leader, and returns an error unless the command has applied there.
//
// A request is retried once for each foreign lease that apply reports missing, because the lease may have been granted since.
func (d *Data) Forward(ctx context.Context, c Command, send func(context.Context, Command) error) raft.Outcome {
	var missing missingLeases
	for {
		result, err := d.replica.Forward(ctx, func(ctx context.Context, id raft.CommandID, term uint64) error {
			attempt := c
			attempt.ID = id
			attempt.Term = term
			return send(ctx, attempt)
		})
		retry := false
		if !c.IsStep() {
			retry, err = missing.retry(err)
		}
		if !retry {
			return raft.Outcome{Result: result, Err: err}
		}
	}
}

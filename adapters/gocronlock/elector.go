package gocronlock

import (
	"cmp"
	"context"
	"errors"

	"github.com/go-co-op/gocron/v2"

	"github.com/latchkey-db/latchkey/client"
)

// ErrNotLeader makes a standby skip its jobs.
var ErrNotLeader = errors.New("gocronlock: this host is not the leader")

// Elector lets only the leader start jobs. A job gets the fencing token from Token. If the leader changes while the
// hosts' clocks differ, a tick can run twice; a Locker prevents that.
type Elector struct{ *client.Candidate }

var _ gocron.Elector = (*Elector)(nil)

// NewElector campaigns in the background until the elector or the client is closed. Observers see the leader's identity.
func NewElector(c *client.Client, election, identity string) *Elector {
	return &Elector{c.Elect(election, identity, 0, nil)}
}

// IsLeader returns nil on the leader, and otherwise ErrNotLeader or the error that has ended the candidate.
func (e *Elector) IsLeader(context.Context) error {
	if e.Candidate.IsLeader() {
		return nil
	}
	return cmp.Or(e.Err(), ErrNotLeader)
}

package system

import (
	"context"
	"errors"
	"fmt"
)

// See "Raising an older cluster" in docs/design/versions.md.

// kindRaise carries a raiseCommand.
const kindRaise kind = 34

// ErrOutdated is returned for every change except RaiseVersion while the cluster version is below OldestVersion.
var ErrOutdated = errors.New("the cluster version is too low for this binary")

// raiseCommand raises the cluster version without the announcements of all members.
type raiseCommand struct {
	Version uint32 `json:"version"`
	// Migrated is the proposer's NodeRecord.Migrated, which it may not have announced yet.
	Migrated bool `json:"migrated,omitempty"`
}

// Outdated reports whether the cluster exists and has a version below OldestVersion.
func (s *State) Outdated() bool { return s.Cluster.ID != 0 && s.Cluster.Version < OldestVersion }

// RaiseVersion raises the cluster version to OldestVersion, unless it is that high. It needs only a quorum, and cannot
// be undone. It stops every member that supports less, so the caller must first check that none runs.
func (c *Cluster) RaiseVersion(ctx context.Context, migrated bool) error {
	if _, err := c.propose(ctx, kindRaise, raiseCommand{Version: OldestVersion, Migrated: migrated}); err != nil {
		return fmt.Errorf("raise the cluster version: %w", err)
	}
	return nil
}

func (r *run) raise(p raiseCommand) {
	if r.current().Cluster.Version < p.Version {
		r.setVersion(r.change(), p.Version, p.Migrated)
	}
}

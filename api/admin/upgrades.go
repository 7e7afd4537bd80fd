package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/base/natural"
	"github.com/latchkey-db/latchkey/system"
)

// versionElections is how many election timeouts a member has to report or announce its version.
const versionElections = 2

var (
	errCannotFinalize = errors.New("cannot finalize the upgrade")
	errFinalizeCut    = errors.New("not every member confirmed the new version, and the upgrade may still become final; " +
		"check latchkey upgrade status, and finalize again")
)

// upgrades implements latchkey.v1.Upgrades.
type upgrades struct {
	latchkeyv1.UnsafeUpgradesServer
	mounted
}

// GetUpgrade returns the versions. Without a quorum it returns the node's own view, marked as stale.
func (u *upgrades) GetUpgrade(ctx context.Context, _ *latchkeyv1.GetUpgradeRequest) (*latchkeyv1.UpgradeStatus, error) {
	if err := u.requireReadAll(ctx); err != nil {
		return nil, err
	}
	// Members respond without a quorum, so they get their own time.
	ctx, done := u.s.whileQuorate(ctx)
	defer done()
	return u.askAll(ctx, 0), nil
}

// FinalizeUpgrade has every member announce its version, after checking that they all can.
func (u *upgrades) FinalizeUpgrade(ctx context.Context, _ *latchkeyv1.FinalizeUpgradeRequest) (status *latchkeyv1.UpgradeStatus, err error) {
	err = u.change(ctx, "FinalizeUpgrade", strconv.Itoa(system.Version), func() error {
		status = u.askAll(ctx, 0)
		target, err := finalVersion(status)
		if err != nil || target == status.GetClusterVersion() {
			return err
		}
		status = u.askAll(ctx, target)
		if status.GetClusterVersion() < target {
			return errFinalizeCut
		}
		return nil
	})
	return status, err
}

// finalVersion returns the version that the cluster is being upgraded to, or the reason why it cannot rise yet.
func finalVersion(status *latchkeyv1.UpgradeStatus) (uint32, error) {
	target := status.GetClusterVersion()
	for _, m := range status.GetMembers() {
		target = max(target, m.GetSupported())
	}
	if target == status.GetClusterVersion() {
		return target, nil
	}
	for _, m := range status.GetMembers() {
		switch {
		case m.GetSupported() == 0:
			return 0, fmt.Errorf("%w: %s does not respond; start it, or replace it with etcdctl member remove and member add", errCannotFinalize, m.GetName())
		case m.GetSupported() < target:
			return 0, fmt.Errorf("%w: %s supports cluster version %d, not %d; upgrade it first", errCannotFinalize, m.GetName(), m.GetSupported(), target)
		}
	}
	return target, nil
}

// askAll calls Config.AskVersion for every member, and returns the status afterwards.
func (u *upgrades) askAll(ctx context.Context, announce uint32) *latchkeyv1.UpgradeStatus {
	c := &u.s.c
	asking, cancel := context.WithTimeout(ctx, versionElections*c.Election)
	defer cancel()
	nodes := c.Cluster.State().SortedNodes()
	members := make([]*latchkeyv1.MemberVersion, len(nodes))
	var wg sync.WaitGroup
	for i, n := range nodes {
		wg.Go(func() {
			supported, hold, _ := c.AskVersion(asking, n.ID, announce) // a member that does not respond is listed with version 0
			members[i] = &latchkeyv1.MemberVersion{Name: cmp.Or(n.Name, strconv.FormatUint(n.ID, 16)), Supported: supported, Hold: hold}
		})
	}
	wg.Wait()
	syncing, cancel := context.WithTimeout(ctx, versionElections*c.Election)
	defer cancel()
	current := c.Cluster.Sync(syncing) == nil
	state := c.Cluster.State()
	for i, n := range nodes {
		members[i].Announced = state.Nodes[n.ID].Version
	}
	slices.SortFunc(members, func(a, b *latchkeyv1.MemberVersion) int {
		return natural.Compare(a.GetName(), b.GetName())
	})
	return &latchkeyv1.UpgradeStatus{ClusterVersion: state.Cluster.Version, Members: members, Stale: !current}
}

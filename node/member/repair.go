package member

import (
	"context"
	"errors"
	"fmt"

	"github.com/latchkey-db/latchkey/node/repair"
	"github.com/latchkey-db/latchkey/system"
)

var errOtherCluster = errors.New("the damaged data belongs to another cluster; to join this one, empty the data directory")

// checkRepair checks that a silent member may give up its data: the other voters of each of its shards have caught up
// and form a quorum. A connection is no proof of that, because a damaged peer opens its port before its logs. Nor is a
// read barrier, in which the member may vote again.
func (s Service) checkRepair(ctx context.Context, state *system.State, old uint64) error {
	if err := repair.CheckCluster(state); err != nil || old == 0 {
		return err
	}
	check, err := s.member.Placement.Check(ctx, func(*system.State) ([]uint64, error) { return []uint64{old}, nil })
	if blockers := check.GetBlockers(); len(blockers) > 0 {
		return fmt.Errorf("the cluster has not confirmed a quorum without the damaged node: %s", blockers[0].GetText())
	}
	return err
}

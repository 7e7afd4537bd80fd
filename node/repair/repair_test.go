package repair

import (
	"errors"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/system"
)

func TestCheckSurplus(t *testing.T) {
	for _, c := range []struct {
		cluster, member uint64
		alarm           system.AlarmRecord
		want            error
	}{
		{cluster: 7, member: 1},
		{cluster: 7, member: 1, alarm: system.AlarmRecord{Type: pb.AlarmType_CORRUPT, Member: 1}, want: errAlarm},
		{cluster: 7, member: 1, alarm: system.AlarmRecord{Type: pb.AlarmType_NOSPACE, Member: 2}},
		{cluster: 7, member: 1, alarm: system.AlarmRecord{Type: pb.AlarmType_CORRUPT, Member: 2}, want: errAlarm},
		{cluster: 7, member: 1, alarm: system.AlarmRecord{Type: pb.AlarmType_CORRUPT}, want: errAlarm},
		{cluster: 7, member: 2, want: errNotRemoved},
		{cluster: 8, member: 1, want: errUnknownOwner},
		{member: 1, want: errUnknownOwner},
	} {
		state := &system.State{Removed: map[uint64]system.RemovedRecord{1: {ID: 1}}, Alarms: []system.AlarmRecord{c.alarm}}
		state.Cluster.ID = 7
		if err := CheckSurplus(state, datadir.Owner{Cluster: c.cluster, Member: c.member}); !errors.Is(err, c.want) {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

func TestPausedPlacementAdmitsNoRepair(t *testing.T) {
	state := new(system.State)
	state.Placement.Factor, state.Placement.Paused = 3, true
	if err := CheckCluster(state); !errors.Is(err, errPaused) {
		t.Error(err)
	}
}

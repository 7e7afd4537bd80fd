package driver

import (
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/router/reports"
	"github.com/latchkey-db/latchkey/system"
	"github.com/latchkey-db/latchkey/system/planner"
)

// watched is a cluster with the default settings, in which only node 1 reports. It leads shard 2.
type watched struct {
	t      *testing.T
	state  *system.State
	report *reports.ShardReport
	board  reports.Board
	memory memory
	term   uint64
}

func watch(t *testing.T, fn func(w *watched)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		replicas := map[uint64]uint64{1: 1, 2: 2}
		fn(&watched{t: t, term: 1, report: &reports.ShardReport{Id: 2, Term: 1}, state: &system.State{
			Cluster: system.ClusterRecord{Version: system.Version}, Placement: system.PlacementRecord{Factor: 2}, Map: shardmap.FirstMap(nil),
			Nodes:  map[uint64]system.NodeRecord{1: {ID: 1, DataDirID: "a"}, 2: {ID: 2, DataDirID: "b"}},
			System: system.ShardRecord{Replicas: replicas}, Shards: map[uint64]system.ShardRecord{2: {ID: 2, Replicas: replicas}},
		}})
	})
}

// after observes once a second for a while, and returns the view.
func (w *watched) after(d time.Duration) *planner.Cluster {
	for range d / time.Second {
		time.Sleep(time.Second)
		encoded, err := proto.Marshal(&reports.Report{Node: 1, Shards: []*reports.ShardReport{w.report}})
		if err != nil || w.board.Receive(encoded) != nil {
			w.t.Fatal("the report is invalid")
		}
		w.memory.observe(w.state, &w.board, w.term)
	}
	return w.memory.view(w.state, &w.board)
}

func (w *watched) want(what string, ok bool) {
	w.t.Helper()
	if !ok {
		w.t.Error("want " + what)
	}
}

func (w *watched) record(move system.MoveRecord, joining uint64) {
	h := w.state.Shards[2]
	h.Move, h.Joining, h.Version = move, joining, h.Version+1
	w.state.Shards[2] = h
}

func TestOnlyObservedSilenceMakesANodeDead(t *testing.T) {
	watch(t, func(w *watched) {
		w.want("a node to be alive after 4 minutes", !w.after(4 * time.Minute).Nodes[1].Dead)
		w.term++
		w.want("a new leader to listen anew", !w.after(4 * time.Minute).Nodes[1].Dead)
		time.Sleep(time.Hour)
		w.want("a suspended leader to listen anew", !w.after(4 * time.Minute).Nodes[1].Dead)
		w.report.Followers = []*reports.FollowerReport{{Node: 2, Responsive: true}}
		w.want("a follower to be alive", !w.after(10 * time.Minute).Nodes[1].Dead)
		w.report.Followers = nil
		w.want("a node to be dead after 5 minutes", w.after(5 * time.Minute).Nodes[1].Dead)
	})
}

func TestLoadIsAveragedAndItsPeakKept(t *testing.T) {
	watch(t, func(w *watched) {
		w.state.Placement.DeadAfter, w.report.WritesPerSecond = 1e6, 600
		c := w.after(31 * time.Second)
		w.want("not measured after half a window", !c.Shards[0].Measured && !c.Settled)
		w.report.WritesPerSecond = 0
		c = w.after(30 * time.Second)
		w.want("the average after a window", c.Shards[0].Measured && c.Settled && c.Shards[0].Load == 300)
		s := w.after(29 * time.Minute).Shards[0]
		w.want("the peak after 30 windows", s.Observed && s.Peak == 600)
		w.want("no peak after 32 windows", w.after(2 * time.Minute).Shards[0].Peak == 0)
		w.state.Nodes[3] = system.NodeRecord{ID: 3}
		w.want("a new member to unsettle the cluster", !w.after(59*time.Second).Settled)
	})
}

func TestStalledMovesBackOffLongerEachTime(t *testing.T) {
	watch(t, func(w *watched) {
		for _, limit := range []time.Duration{time.Minute, 2 * time.Minute} {
			w.record(system.MoveRecord{To: 2, Running: true, Automatic: true}, 2)
			w.report.Followers = nil
			w.want("no stall at first", !w.after(limit).Shards[0].Move.Stalled)
			w.report.Followers = []*reports.FollowerReport{{Node: 2, Match: 1}}
			w.want("progress to restart the clock", !w.after(limit).Shards[0].Move.Stalled)
			w.want("a stall", w.after(time.Second).Shards[0].Move.Stalled)
			w.record(system.MoveRecord{To: 2, Cancelled: true, Automatic: true}, 0)
			w.want("a backoff", w.after(0).Shards[0].Move.Backoff && w.after(limit).Shards[0].Move.Backoff)
			w.want("its end", !w.after(time.Second).Shards[0].Move.Backoff)
		}
	})
}

func TestANeededBorderIsRemembered(t *testing.T) {
	watch(t, func(w *watched) {
		w.state.Placement.DeadAfter, w.report.Busy = 1e6, 0.5
		w.want("no need at first", !w.after(time.Second).Shards[0].Needed)
		w.report.Busy = 0
		w.memory.remember(&planner.Plan{Needed: []uint64{2}})
		s := w.after(29 * time.Minute).Shards[0]
		w.want("the need and the peak after 29 windows", s.Needed && s.PeakBusy == 0.5)
		w.want("no need after 30 windows", !w.after(time.Minute).Shards[0].Needed)
		w.term++
		w.want("a new leader to assume the need", w.after(29 * time.Minute).Shards[0].Needed)
	})
}

//go:build integration

package sim

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/lni/dragonboat/v4/raftpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/internal/peer"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
	"github.com/latchkey-db/latchkey/node/repair"
	"github.com/latchkey-db/latchkey/system"
)

func repairOf(slot uint64, instance string, r *peer.Repair) peer.Joining {
	return peer.Joining{PeerURLs: []string{address("peer", slot)}, DataDirID: instance, Version: system.Version, Repair: r}
}

// damage stops a slot's member for good, and repairs it in the background with a real data directory and many power cuts.
func (f *fleet) damage(slot uint64) datadir.Owner {
	c, old := f.c, f.in(slot)
	rnd, disk := rand.New(rand.NewPCG(c.options.seed, 200+slot)), vfs.NewCrashableMem()
	request := repair.Request{
		Name: old.name, Peers: f.peersOf(slot), Log: slog.New(slog.DiscardHandler),
		Join: func(ctx context.Context, to datadir.Member, instance string, r *peer.Repair) (datadir.Identity, error) {
			return f.join(ctx, to.ID, repairOf(slot, instance, r))
		},
	}
	open := func() (*datadir.Dir, error) {
		return datadir.Open(datadir.Config{FS: disk, Path: "/data", New: old.identity(), Repair: func(r *datadir.Repairs) error {
			if request.Repairs = r; r.Damage() == nil {
				return nil
			}
			ctx, crash := context.WithTimeout(c.ctx, 10*time.Millisecond<<rnd.IntN(9))
			defer crash()
			return errors.Join(request.Run(ctx), errLost) // the power also fails right after the admission
		}})
	}
	dir, err := open()
	if err != nil {
		c.tb.Fatal(err)
	}
	owner := datadir.Owner{DataDirID: dir.Identity().DataDirID, Cluster: c.newestState().Cluster.ID, Member: old.id}
	if err := errors.Join(dir.Finish(), request.Repairs.SetOwner(owner), request.Repairs.Mark("damage"), dir.Close(), c.lose(old)); err != nil {
		c.tb.Fatal(err)
	}
	c.wg.Go(func() {
		for c.ctx.Err() == nil {
			disk = disk.CrashClone(vfs.CrashCloneCfg{})
			dir, err := open()
			if errors.Is(err, errLost) {
				continue
			}
			if r := request.Repairs; err != nil || r.Total() != 1 || len(r.Aside()) != 1 || !r.Holds(r.Aside()[0]) {
				c.tb.Errorf("%d repairs have set %v aside: %v", r.Total(), r.Aside(), err)
				return
			}
			f.startAdmitted(slot, dir.Identity().DataDirID, dir.Identity())
			return
		}
	})
	return owner
}

// As many nodes are damaged at once as the quorums allow, while nodes crash and links fail.
func TestAutomaticRepair(t *testing.T) {
	first := testenv.Seed(t)
	for round := range uint64(testenv.Sized(1, 40)) {
		o := autoOptions(3 + 2*int((first+round)%2))
		if o.seed = first + round; o.seed%4 >= 2 {
			o.factor, o.driver = 3, true
		}
		t.Logf("seed %d, %d nodes, factor %d", o.seed, o.members, o.factor)
		synctest.Test(t, func(t *testing.T) { runAutomaticRepair(t, o) })
	}
}

func runAutomaticRepair(t *testing.T, o options) {
	t.Helper()
	c := newCluster(t, o)
	defer c.close()
	rnd, w := rand.New(rand.NewPCG(o.seed, 31)), newWorkload(t, c)
	f := &fleet{c: c, size: o.size(), flaky: true}
	c.net.setFaults(faults{lose: 5, repeat: 10, reorder: 10, late: 20 * time.Millisecond, loseCall: 5, loseAnswer: 5, slow: 60})
	w.start(2)
	chaos{transfers: time.Second, campaigns: 4 * time.Second, cuts: 3 * time.Second, deaths: 3 * time.Second}.wreakMembers(w)
	time.Sleep(time.Second)
	owners := make([]datadir.Owner, 1)
	if o.factor == 0 {
		owners = make([]datadir.Owner, o.members/2)
	}
	for i, slot := range rnd.Perm(o.members)[:len(owners)] {
		owners[i] = f.damage(uint64(slot) + 1)
	}
	c.eventually("the repairs are admitted", func() bool { return len(c.all()) == o.members+len(owners) })
	time.Sleep(time.Second)
	w.end()
	w.calm()
	w.wg.Wait()
	f.awaitSettled()
	if removed := c.newestState().Removed; len(removed) != len(owners) {
		t.Errorf("%d members were removed for %d repairs", len(removed), len(owners))
	}
	for _, owner := range owners {
		if err := repair.CheckSurplus(c.newestState(), owner); err != nil {
			t.Error(err)
		}
	}
	w.verify(w.settle())
}

// Node 2 is connected and votes in the system shard, but its data replicas are silent.
func TestRepairNeedsAConfirmedQuorum(t *testing.T) {
	runFleet(t, autoOptions(3), func(t *testing.T, f *fleet) {
		t.Helper()
		ask := func(cluster uint64, want string) {
			t.Helper()
			_, err := f.join(t.Context(), 1, repairOf(3, "new", &peer.Repair{Name: address("node", 3), Cluster: cluster}))
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%v, want %q", err, want)
			}
		}
		f.stop(3)
		time.Sleep(10 * time.Second)
		ask(f.c.newestState().Cluster.ID+1, "another cluster")
		f.c.net.setDecide(func(l link, isSystem bool, _ *raftpb.Message) fate { return fate{lose: !isSystem && l.from == 2} })
		ask(0, "has not confirmed a quorum")
	})
}

// Node 3 seems silent but votes, as at the end of a pause. The data shards need that vote.
func TestRepairDoesNotCountTheAskersVote(t *testing.T) {
	runFleet(t, autoOptions(3), func(t *testing.T, f *fleet) {
		t.Helper()
		f.c.net.sever(f.c.linksOf(3)...)
		time.Sleep(10 * time.Second)
		f.c.net.setDecide(func(l link, isSystem bool, _ *raftpb.Message) fate { return fate{lose: !isSystem && l.from == 2} })
		f.c.wg.Go(func() {
			time.Sleep(100 * time.Millisecond)
			f.c.net.heal()
		})
		_, err := f.join(t.Context(), 1, repairOf(3, "new", &peer.Repair{Name: address("node", 3)}))
		if err == nil || !strings.Contains(err.Error(), "has not confirmed a quorum") {
			t.Errorf("got %v, want a rejection for the lack of a quorum", err)
		}
	})
}

func TestInquiryStartsNoRepair(t *testing.T) {
	runFleet(t, autoOptions(3), func(t *testing.T, f *fleet) {
		t.Helper()
		f.stop(3)
		time.Sleep(10 * time.Second)
		for i, r := range []*peer.Repair{{}, {Name: address("node", 3)}, {}} {
			if _, err := f.join(t.Context(), 1, repairOf(3, "new", r)); (err != nil) != (i == 0) {
				t.Errorf("request %d: %v", i, err)
			}
		}
	})
}

// A removed node deletes its data when it joins again.
func TestDeadMemberStaysUnderACorruptAlarm(t *testing.T) {
	o := autoOptions(3)
	o.autopilot.RemoveAfter, o.autopilot.MinMembers = 5*time.Second, 1
	runFleet(t, o, func(t *testing.T, f *fleet) {
		t.Helper()
		if _, err := f.c.at(1).member.Cluster.RaiseAlarm(t.Context(), 3, pb.AlarmType_CORRUPT); err != nil {
			t.Fatal(err)
		}
		f.stop(3)
		time.Sleep(15 * time.Second)
		if state := f.c.newestState(); state.Cluster.Members != 0 {
			t.Errorf("the members changed: %v", state.Nodes)
		}
	})
}

package restoration

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/datadir"
)

const (
	grace        = time.Minute
	downloadTime = 10 * time.Second
)

var errFault = errors.New("injected fault")

// fleet runs three agents on fake time. Node 0 coordinates.
type fleet struct {
	t     *testing.T
	nodes [3]node

	// mu protects the fields below, and the nodes.
	mu sync.Mutex
	// random, unless nil, fails and delays requests.
	random *rand.Rand
	// created and decided are the times of each directory and of each plan's first commit.
	created, decided map[string]time.Time
}

type node struct {
	*fleet
	id               datadir.Identity
	list, calls      uint64
	obstacle, newest string
	// agent is nil while the node is down.
	agent *Agent
	stop  func()
}

func newFleet(t *testing.T) *fleet {
	t.Helper()
	f := &fleet{t: t, created: make(map[string]time.Time), decided: make(map[string]time.Time)}
	for i := range f.nodes {
		f.nodes[i] = node{fleet: f, id: datadir.Identity{NodeID: uint64(i)}, newest: "backup", stop: func() {}}
	}
	for i := range f.nodes {
		f.nodes[i].wipe()
	}
	return f
}

func (f *fleet) locked(fn func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	fn()
}

func (f *fleet) fault(ctx context.Context) (err error) {
	var delay time.Duration
	f.locked(func() {
		if f.random != nil {
			if delay = time.Duration(f.random.IntN(2000)) * time.Millisecond; f.random.IntN(10) == 0 {
				err = errFault
			}
		}
	})
	timing.Sleep(ctx, delay)
	return errors.Join(err, ctx.Err())
}

func (f *fleet) ask(ctx context.Context, m datadir.Member) (Status, error) {
	var a *Agent
	if f.locked(func() { a = f.nodes[m.ID].agent }); a == nil {
		return Status{}, errFault
	}
	s := a.Status()
	if err := f.fault(ctx); err != nil {
		return Status{}, err
	}
	return s, nil
}

// expect lets time pass, and checks how many nodes have committed a plan.
func (f *fleet) expect(after time.Duration, want int) {
	f.t.Helper()
	time.Sleep(after)
	var salts []string
	f.locked(func() {
		for _, n := range f.nodes {
			if n.id.Salt != "" {
				salts = append(salts, n.id.Salt)
			}
		}
	})
	if len(salts) != want || len(slices.Compact(salts)) > 1 {
		f.t.Fatalf("committed %q, want one plan on %d nodes", salts, want)
	}
}

func (n *node) Newest(ctx context.Context) (name string, err error) {
	n.locked(func() { name = n.newest })
	return name, n.fault(ctx)
}

func (n *node) Select(ctx context.Context) (string, error) { return n.Newest(ctx) }

func (n *node) Download(ctx context.Context, p *Plan) (id datadir.Identity, err error) {
	timing.Sleep(ctx, downloadTime)
	id.Salt, err = p.Salt()
	return id, errors.Join(err, n.fault(ctx))
}

func (n *node) wipe() {
	n.stop()
	n.locked(func() {
		n.id.DataDirID, n.id.Salt, n.obstacle = fmt.Sprint("directory", len(n.created)), "", ""
		n.created[n.id.DataDirID] = time.Now()
	})
	n.restart()
}

func (n *node) newAgent() *Agent {
	peers := slices.DeleteFunc([]datadir.Member{{ID: 0}, {ID: 1}, {ID: 2}}, func(m datadir.Member) bool { return m.ID == n.id.NodeID })
	return New(Config{
		Identity: n.id, List: n.list, Peers: peers, Ask: n.ask, Log: slog.New(slog.DiscardHandler),
		Grace: grace / time.Duration(3-n.id.NodeID), // the longest counts
		Observe: func() (obstacle string, calls uint64) {
			n.locked(func() { obstacle, calls = n.obstacle, n.calls })
			return obstacle, calls
		},
	})
}

func (n *node) restart() {
	n.stop()
	ctx, cancel := context.WithCancel(n.t.Context())
	var running sync.WaitGroup
	stop := func() {
		cancel()
		running.Wait()
		n.locked(func() { n.agent = nil })
	}
	a := n.newAgent()
	if n.locked(func() { n.agent, n.stop = a, stop }); n.id.Salt != "" {
		return
	}
	running.Go(func() {
		if id, err := a.Restore(ctx, n); err == nil {
			n.locked(func() { n.commit(id) })
		}
	})
}

func (n *node) commit(id datadir.Identity) {
	if !PlanOf(id).Names(n.id.DataDirID) {
		n.t.Errorf("%s follows %q", n.id.DataDirID, id.Salt)
	}
	for _, directory := range PlanOf(id).Directories {
		if age := time.Since(n.created[directory]); age < grace {
			n.t.Errorf("%s has been empty for only %v", directory, age)
		}
	}
	for _, other := range n.nodes[:] {
		if _, known := n.decided[id.Salt]; !known && other.id.Salt != "" {
			n.t.Errorf("%q was decided beside %q", id.Salt, other.id.Salt)
		}
	}
	n.id.Salt, n.obstacle, n.decided[id.Salt] = id.Salt, "restored", time.Now()
	n.agent = n.newAgent()
}

func TestAgreement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t)
		f.expect(grace, 0)
		f.expect(downloadTime*3/2, 1)
		f.nodes[1].restart()
		f.nodes[2].wipe() // its earlier directory may have voted
		f.expect(3*grace, 2)
	})
}

func TestObstacles(t *testing.T) {
	for name, block := range map[string]func(*node){
		"down":          func(n *node) { n.stop() },
		"data":          func(n *node) { n.locked(func() { n.obstacle = "data" }) },
		"other backups": func(n *node) { n.locked(func() { n.newest = "other" }) },
		"no backups":    func(n *node) { n.locked(func() { n.newest = "" }) },
		"other list":    func(n *node) { n.list++; n.restart() },
		"same node":     func(n *node) { n.locked(func() { n.agent = n.nodes[1].agent }) },
	} {
		for _, after := range []time.Duration{0, grace + downloadTime/2} {
			t.Run(fmt.Sprint(name, " after ", after), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					f := newFleet(t)
					f.expect(after, 0)
					block(&f.nodes[2])
					f.expect(3*grace, 0)
					if s := f.nodes[0].agent.Status(); s.Obstacle != "" {
						t.Errorf("the coordinator is not empty: %s", s.Obstacle)
					}
				})
			})
		}
	}
}

func TestGracePeriodRestarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t)
		for _, event := range []func(){
			func() { f.locked(func() { f.nodes[0].calls++ }) },
			func() { f.locked(func() { f.nodes[1].calls++ }) },
			f.nodes[0].restart, f.nodes[1].restart, f.nodes[2].wipe,
			func() {
				f.locked(func() { f.nodes[0].newest, f.nodes[1].newest, f.nodes[2].newest = "new", "new", "new" })
			},
		} {
			f.expect(grace-time.Second, 0)
			event()
		}
		f.expect(grace, 0)
		f.expect(grace, 3)
		if p := PlanOf(f.nodes[1].id); p.Backup != "new" {
			t.Errorf("restored %s", p.Backup)
		}
	})
}

// commit checks safety. After the faults end, every node that a surviving plan names must follow it.
func TestRandomRestores(t *testing.T) {
	for seed := range uint64(40) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f, random := newFleet(t), rand.New(rand.NewPCG(seed, 0))
				f.locked(func() { f.random = rand.New(rand.NewPCG(seed, 1)) })
				for range 12 {
					time.Sleep(time.Duration(random.Int64N(int64(2 * grace))))
					n := &f.nodes[random.IntN(3)]
					[]func(){n.wipe, n.restart}[random.IntN(2)]()
				}
				f.locked(func() { f.random = nil })
				time.Sleep(4 * grace)
				named := 0
				f.locked(func() {
					for _, n := range f.nodes {
						if slices.ContainsFunc(f.nodes[:], func(other node) bool { return PlanOf(other.id).Names(n.id.DataDirID) }) {
							named++
						}
					}
				})
				f.expect(0, max(named, 1))
			})
		})
	}
}

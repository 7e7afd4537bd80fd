package sim

import (
	"cmp"
	"context"
	"log/slog"
	"math/rand/v2"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/node/member"
	"github.com/latchkey-db/latchkey/system"
)

// The memory file systems make dragonboat's log store complain on the standard logger
// that they have no disk usage.
func TestMain(m *testing.M) {
	slog.SetDefault(slog.New(slog.DiscardHandler))
	m.Run()
}

// options say what a cluster is made of.
type options struct {
	// voters caps the system shard's voters in a liveness run.
	voters int

	// driver runs the placement driver on every node.
	driver bool
	seed   uint64
	// splits are the keys at which the users' keys are divided among shards.
	splits []string
	// snapshotEntries is how many entries lie between two snapshots.
	snapshotEntries uint64
	// narrow has the cluster do without transactions over several shards.
	narrow bool
	// scripted leaves the choice of leaders to the test and to Raft's own timeouts, and relays nothing.
	scripted bool
	// spacing is reshard.Config.Spacing.
	spacing time.Duration
	// hides, if not nil, says which replicas a node's router must not use.
	hides func(node, shardID uint64) bool
	// tick is Raft's, 0 for the short one of most tests.
	tick time.Duration
	// members has the cluster change its members: it begins with so many nodes, which drive the steps
	// of membership, and a monitor watches those. 0 is for a cluster of nodes that stays as it is.
	members int
	// unwatched omits the monitor, and gives Raft the server's one heartbeat per tick. The members must not change.
	unwatched bool
	// factor is the replication factor that the cluster is created with. It needs members.
	factor int
	// preferred is the initial leader preference.
	preferred string
	// cpuWait, if not nil, returns the scheduling delay that a node measures.
	cpuWait func(node uint64) time.Duration
	// autopilot is the membership policy of every node.
	autopilot member.Autopilot
}

// size is how many nodes the cluster begins with.
func (o *options) size() uint64 { return uint64(cmp.Or(o.members, nodes)) }

// timeout bounds calls as a node does: by what elections take, and a while.
func (o *options) timeout() time.Duration {
	if o.tick == 0 {
		return callTimeout
	}
	return 5*time.Second + 2*electionTicks*o.tick
}

// cluster is all nodes and the network between them. It must be made inside a
// synctest bubble.
type cluster struct {
	keyrings keyrings

	// neverQuiet sends every read to the leader, as for a busy shard. Most scripted runs test rules of that path.
	neverQuiet atomic.Bool

	tb      testing.TB
	options options
	rnd     *rand.Rand
	net     *network
	// nodes are all that there ever were. Where the members change mu protects it, and monitor watches them.
	nodes []*node
	// strays are nodes that nobody may let in; protected by mu.
	strays  []*node
	mu      sync.Mutex
	monitor *monitor
	// interfere decides on calls between nodes; nil for none.
	interfere atomic.Pointer[func(call) interference]
	// meter counts the traffic, unless it is nil.
	meter atomic.Pointer[meter]
	// stalls says where goroutines stand still; nil for nowhere.
	stalls atomic.Pointer[staller]
	// routerDelay is how long a starting node runs its data shards without a router. Set it while no node starts.
	routerDelay time.Duration
	// atStep is called between the steps of a reshard; nil for nothing. diskFull refuses the space for one.
	atStep   atomic.Pointer[func(ctx context.Context, at string)]
	diskFull atomic.Bool
	// stopped is a shard whose Raft messages are all lost, or 0.
	stopped atomic.Uint64
	// compactionHeld keeps the shards from taking over compactions.
	compactionHeld atomic.Bool
	// ctx ends, and wg is waited for, when the cluster is closed.
	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup
}

// never is more entries than any test makes.
const never = 1 << 40

// fourShards are the splits of most tests.
var fourShards = []string{"b", "c", "d"}

func newCluster(tb testing.TB, o options) *cluster {
	tb.Helper()
	// Pebble keeps channels in pools, which must not pass from one bubble to the next: what
	// lies in a pool is gone after two collections.
	runtime.GC()
	runtime.GC()
	c := &cluster{tb: tb, options: o, rnd: rand.New(rand.NewPCG(o.seed, 1)), net: newNetwork(rand.New(rand.NewPCG(o.seed, 2)))}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	if o.members > 0 && !o.unwatched {
		c.monitor = newMonitor(c)
	}
	processes := make([]*process, 0, o.size())
	for id := uint64(1); id <= o.size(); id++ {
		n := newNode(c, id, id)
		c.nodes = append(c.nodes, n)
		p, err := n.start()
		if err != nil {
			tb.Fatal(err)
		}
		processes = append(processes, p)
	}
	ctx, cancel := context.WithTimeout(c.ctx, time.Minute)
	defer cancel()
	var served errgroup.Group
	for _, p := range processes {
		served.Go(func() error { return p.serve(ctx) })
	}
	if err := served.Wait(); err != nil {
		tb.Fatal(err)
	}
	c.awaitFormed(ctx)
	if c.monitor != nil {
		c.wg.Go(c.monitor.run)
	}
	return c
}

// awaitFormed waits until every node knows the final cluster version and all announcements, and serves from all its replicas.
func (c *cluster) awaitFormed(ctx context.Context) {
	c.tb.Helper()
	for _, p := range c.alive() {
		for id := range p.State().Shards {
			for p.State().Cluster.Version != system.Version || len(p.Started()) < len(p.State().Nodes) || p.ReplicaOf(id, p.node.id) != 0 && p.shards()[id] == nil {
				if !pause(ctx, time.Millisecond) {
					c.tb.Fatalf("node %d does not serve shard %d", p.node.id, id)
				}
			}
		}
	}
}

// replica returns a process's replica of a shard, the system shard included, or nil if it has none.
func (p *process) replica(id uint64) *raft.Replica {
	if id == shardmap.SystemShard {
		return p.cluster.Replica()
	}
	if d := p.local.Get(id); d != nil {
		return d.Replica()
	}
	return nil
}

// leader waits for a node that serves as leader of a shard.
func (c *cluster) leader(ctx context.Context, id uint64) *process {
	c.tb.Helper()
	for {
		if p := c.leads(id); p != nil {
			return p
		}
		if !pause(ctx, time.Millisecond) {
			c.tb.Fatalf("no leader of shard %d", id)
		}
	}
}

// leads returns a node that serves as leader of a shard, the one of the newest term,
// nil if there is none.
func (c *cluster) leads(id uint64) (leader *process) {
	newest := uint64(0)
	for _, n := range c.all() {
		if p := n.running(); p != nil {
			if r := p.replica(id); r != nil && r.Serving() > newest {
				newest, leader = r.Serving(), p
			}
		}
	}
	return leader
}

// place makes a node the leader of a shard and waits until it serves.
func (c *cluster) place(id uint64, to *node) *process {
	c.tb.Helper()
	deadline := time.Now().Add(time.Minute)
	for time.Now().Before(deadline) {
		p := c.leads(id)
		if p != nil && p.node == to {
			return p
		}
		if p != nil {
			// A refused request is made again.
			_ = p.replica(id).Transfer(p.ReplicaOf(id, to.id))
		}
		time.Sleep(5 * time.Millisecond)
	}
	c.tb.Fatalf("node %d does not become the leader of shard %d", to.id, id)
	return nil
}

// placeAll makes one node the leader of everything.
func (c *cluster) placeAll(to *node) {
	c.tb.Helper()
	c.place(shardmap.SystemShard, to)
	for id := range to.running().shards() {
		c.place(id, to)
	}
}

// restart starts a node's process again and waits until it serves.
func (n *node) restart(ctx context.Context) error {
	p, err := n.start()
	if err != nil {
		return err
	}
	return p.serve(ctx)
}

func (c *cluster) way(l link) time.Duration {
	c.net.mu.Lock()
	defer c.net.mu.Unlock()
	return c.net.way(l)
}

// awaitLoss waits until a caller notices that its call was lost. If the network was silent, the caller cannot know
// whether the call arrived.
func (c *cluster) awaitLoss(ctx context.Context) (silent bool) {
	c.net.mu.Lock()
	soon, silence := time.Duration(1+c.net.rnd.IntN(20))*time.Millisecond, time.Until(c.net.silentUntil)
	c.net.mu.Unlock()
	pause(ctx, max(soon, silence))
	return silence > 0
}

func (c *cluster) setInterfere(f func(call) interference) { c.interfere.Store(&f) }

// close ends the cluster.
func (c *cluster) close() {
	c.cancel()
	c.mu.Lock()
	strays := c.strays
	c.mu.Unlock()
	for _, n := range append(c.all(), strays...) {
		if err := n.die(false, c.rnd); err != nil {
			c.tb.Error(err)
		}
	}
	c.wg.Wait()
}

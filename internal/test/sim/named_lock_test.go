package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
	"github.com/latchkey-db/latchkey/lock"
	"github.com/latchkey-db/latchkey/router"
	"github.com/latchkey-db/latchkey/shard"
)

// grouping is a node's keyspace that sees some lock commands as grouped writes, as those of a lock stream are.
type grouping struct{ lock.Keyspace }

// Write offers the commands with an even mod revision, which include all new entries, to a group first.
func (r grouping) Write(ctx context.Context, b router.Batch) {
	w := b.Writes[0]
	if c, _ := w.Request.(*lockcmd.Command); len(c.GetKey()) > 0 && c.GetModRevision()%2 == 0 {
		if w.Payload, w.Err = raft.EncodeRequest(c); w.Err == nil {
			r.Keyspace.Write(ctx, router.Batch{Writes: b.Writes, Quota: b.Quota, Mode: router.Grouped, Waiting: func() {}})
		}
		if !errors.As(w.Err, new(router.DeclinedError)) {
			return
		}
		w.Err = nil
	}
	r.Keyspace.Write(ctx, b)
}

// locks returns a further lock service of a node, which the caller must close.
func (p *process) locks() *lock.Service { return p.member.NewLocks(grouping{p.member.Keyspace}) }

// A node that was cut off hears of everything late, and in order: first that the client
// which waits there is the next, then that its lease has ended. Meanwhile somebody else has
// the lock, so that it must not be given on the first word.
func TestLockIsNotGivenLate(t *testing.T) {
	bubble(t, func(c *cluster) {
		t := c.tb
		ids := c.leasesAt(shardA, 3)
		near, far := c.node(1).locks(), c.node(3).locks()
		defer near.Close()
		defer far.Close()
		for _, id := range ids {
			c.node(1).grant(t, id, 3600)
		}
		first, err := near.Lock(t.Context(), []byte("a"), ids[0])
		if err != nil {
			t.Fatal(err)
		}
		late := meanwhile(func() (lock.Held, error) { return far.Lock(t.Context(), []byte("a"), ids[1]) })
		time.Sleep(time.Second)
		next := meanwhile(func() (lock.Held, error) { return near.Lock(t.Context(), []byte("a"), ids[2]) })
		time.Sleep(time.Second)

		c.net.sever(around(3)...)
		if _, err := near.Unlock(t.Context(), []byte(first.Key)); err != nil {
			t.Fatal(err)
		}
		c.node(1).revoke(t, ids[1])
		held, err := next.wait()
		if err != nil || held.Token <= first.Token {
			t.Fatalf("%+v, %v", held, err)
		}
		c.net.heal()
		if h, err := late.wait(); !errors.Is(err, lock.ErrLost) {
			t.Errorf("the lock of another was given away: %+v, %v", h, err)
		}
	})
}

// The lock is handed on from node to node, in the order of asking, while Raft loses and
// delays messages.
func TestLockGoesRound(t *testing.T) {
	bubble(t, func(c *cluster) {
		t := c.tb
		ids := c.leasesAt(shardB, 6)
		services := make([]*lock.Service, nodes)
		for i := range services {
			services[i] = c.node(uint64(i + 1)).locks()
			defer services[i].Close()
		}
		var asked []*later[lock.Held]
		for i, id := range ids {
			c.node(1).grant(t, id, 3600)
			asked = append(asked, meanwhile(func() (lock.Held, error) {
				return services[i%nodes].Lock(t.Context(), []byte("a"), id)
			}))
			time.Sleep(time.Second)
		}
		c.net.setFaults(faults{lose: 50, reorder: 50, late: 20 * time.Millisecond, loseAnswer: 20})
		last := int64(0)
		for i, a := range asked {
			h, err := a.wait()
			if err != nil || h.Lease != ids[i] || h.Token <= last {
				t.Fatalf("turn %d: %+v, %v", i, h, err)
			}
			last = h.Token
			synctest.Wait()
			if _, err := services[0].Unlock(t.Context(), []byte(h.Key)); err != nil {
				t.Fatal(err)
			}
		}
		r, err := c.node(1).router.Range(context.WithoutCancel(t.Context()), &pb.RangeRequest{Key: []byte("a/"), RangeEnd: []byte("a0")})
		if err != nil || r.Count > 0 {
			t.Errorf("keys are left: %v, %v", r, err)
		}
	})
}

// cutAndHeal has the network lose messages and be late until ctx ends, with one node or none cut off, for
// up to cut, and again after up to whole. Then all is well.
func (c *cluster) cutAndHeal(ctx context.Context, cut, whole time.Duration) {
	rnd := rand.New(rand.NewPCG(c.options.seed, 1))
	c.net.setFaults(faults{lose: 20, reorder: 20, late: 20 * time.Millisecond, loseAnswer: 10, loseCall: 10})
	for ctx.Err() == nil {
		if node := uint64(1 + rnd.IntN(nodes+1)); node <= nodes {
			c.net.sever(around(node)...)
		}
		time.Sleep(time.Duration(rnd.Int64N(int64(cut))))
		c.net.heal()
		time.Sleep(time.Duration(rnd.Int64N(int64(whole))))
	}
	c.net.setFaults(faults{})
}

// Clients of all nodes take a lock, while nodes are cut off and
// heal, and messages are lost and late: whoever is told that it has the lock has it alone until
// it asks to release it, by a token above all before.
func TestLockUnderFaults(t *testing.T) {
	bubble(t, func(c *cluster) {
		t := c.tb
		services := make([]*lock.Service, nodes)
		for i := range services {
			services[i] = c.node(uint64(i + 1)).locks()
			defer services[i].Close()
		}
		end, stop := context.WithTimeout(t.Context(), testenv.Sized(30*time.Second, 4*time.Minute))
		defer stop()
		var faulty sync.WaitGroup
		faulty.Go(func() { c.cutAndHeal(end, 6*time.Second, 3*time.Second) })
		turns := &turnsTaken{}
		var clients sync.WaitGroup
		for i := range 6 {
			client := &lockClient{
				name: fmt.Sprint("client ", i), services: services, turns: turns, rnd: rand.New(rand.NewPCG(c.options.seed, uint64(i)+2)),
			}
			clients.Go(func() {
				for end.Err() == nil {
					client.turn(t.Context())
				}
			})
		}
		clients.Wait()
		faulty.Wait()
		for _, fault := range turns.faults {
			t.Error(fault)
		}
		if turns.n < 20 {
			c.unshown("%d turns", turns.n)
		}
		time.Sleep(2 * time.Minute) // leases of calls that failed end
		r, err := c.node(1).router.Range(t.Context(), &pb.RangeRequest{Key: []byte("a/"), RangeEnd: []byte("a0")})
		if err != nil || r.Count > 0 {
			t.Errorf("keys are left: %v, %v", r, err)
		}
		c.compareJournals(shardA)
	})
}

// compareJournals checks that all replicas of a shard have a journal, and the same history.
func (c *cluster) compareJournals(shardID uint64) {
	t := c.tb
	var want shard.Fingerprint
	for i, p := range c.alive() {
		d := p.shards()[shardID]
		got, err := d.Fingerprint(t.Context(), want.Rev, -1)
		if err != nil || i > 0 && got != want {
			t.Errorf("node %d: %+v, %v, want %+v", p.node.id, got, err, want)
		}
		if !hasJournal(t, p.db, raft.Prefix(shardID, d.Replica().ReplicaID())) {
			t.Errorf("node %d has no journal", p.node.id)
		}
		want = got
	}
}

// hasJournal reports whether the replica with a prefix has journal records, whose keys continue with "a".
func hasJournal(tb testing.TB, db *pebble.DB, prefix []byte) bool {
	tb.Helper()
	it, err := db.NewIter(&pebble.IterOptions{LowerBound: slices.Concat(prefix, []byte("a")), UpperBound: slices.Concat(prefix, []byte("b"))})
	if err != nil {
		tb.Fatal(err)
	}
	defer it.Close()
	return it.First()
}

// turnsTaken is who was told that it has the lock.
type turnsTaken struct {
	mu     sync.Mutex
	holder string
	last   int64
	// left is the last holder, if an earlier request of its own also held the lock. An acquire whose outcome was
	// unknown can apply after its cancellation, and later requests then reenter its entry.
	left   string
	n      int
	faults []string
}

func (h *turnsTaken) begin(client string, token int64, holds int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.holder != "" || token < h.last || token == h.last && h.left != client {
		h.faults = append(h.faults, fmt.Sprintf("%s has the lock by %d, %q by %d", client, token, h.holder, h.last))
	}
	h.holder, h.last = client, token
	if h.left = ""; holds > 1 {
		h.left = client
	}
	h.n++
}

func (h *turnsTaken) end() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.holder = ""
}

// lockClient takes turns through any node.
type lockClient struct {
	name     string
	services []*lock.Service
	turns    *turnsTaken
	rnd      *rand.Rand
}

func (l *lockClient) any() *lock.Service { return l.services[l.rnd.IntN(len(l.services))] }

func (l *lockClient) turn(ctx context.Context) {
	r := &lock.Request{
		Name: "a", Client: l.name, ID: fmt.Sprint(l.rnd.Int64()), TTL: time.Minute,
		Wait: time.Duration(l.rnd.IntN(8000)) * time.Millisecond,
	}
	for range 1 + l.rnd.IntN(3) { // made again where it failed
		g, err := l.any().Acquire(ctx, r)
		if err != nil {
			continue
		}
		l.turns.begin(l.name, g.Token, g.Holds)
		time.Sleep(time.Duration(l.rnd.IntN(1000)) * time.Millisecond)
		l.turns.end()
		for releaseError(l.any().Release(ctx, "a", l.name, g.Token, r.ID)) != nil {
			time.Sleep(100 * time.Millisecond)
		}
		return
	}
}

// releaseError returns the error of a release.
func releaseError(_ int, err error) error { return err }

package sim

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/latchkey-db/latchkey/internal/member/keyring"
	"github.com/latchkey-db/latchkey/internal/node/datadir"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

const firstToken = "first"

func secretOf(token string) datadir.Secret { return datadir.Secret{Peer: token, Join: token} }

// keyrings has the nodes' configured tokens and stored keyrings. The simulated network has no handshake, so each write
// checks instead that all nodes could still connect.
type keyrings struct {
	mu sync.Mutex
	// The fields below are protected by mu. The maps are nil unless the test changes the token.

	tokens map[uint64]string
	stored map[uint64]datadir.Keyring
	rnd    *rand.Rand
}

func (p *process) keyring() *keyring.Ring {
	k, id := &p.node.c.keyrings, p.node.id
	k.mu.Lock()
	defer k.mu.Unlock()
	token, stored := cmp.Or(k.tokens[id], firstToken), k.stored[id]
	stored.Current = cmp.Or(stored.Current, secretOf(firstToken))
	return keyring.New(keyring.Config{
		Node: id, Stored: stored, Store: p.storeKeyring, Configured: []string{token}, Offer: new(secretOf(token)),
		Report: func(error) {}, Log: slog.New(slog.DiscardHandler),
	})
}

// storeKeyring sometimes fails, before or after the write.
func (p *process) storeKeyring(next datadir.Keyring) error {
	c, id := p.node.c, p.node.id
	k := &c.keyrings
	k.mu.Lock()
	defer k.mu.Unlock()
	if p.dead.Load() || k.rnd.IntN(4) == 0 {
		return errors.New("sim: the write failed")
	}
	accepts := func(k datadir.Keyring, s datadir.Secret) bool { return k.Current == s || slices.Contains(k.Offered, s) }
	finishes := !next.Closing && len(next.Offered) == 0
	k.stored[id] = next
	for other, theirs := range k.stored {
		if !accepts(theirs, next.Current) && !accepts(next, theirs.Current) {
			c.tb.Errorf("nodes %d and %d share no secret: %v and %v", id, other, next, theirs)
		}
		if finishes && theirs.Current != next.Current {
			c.tb.Errorf("node %d has finished before node %d has switched", id, other)
		}
		if !next.Closing && len(next.Retired) > 0 && accepts(theirs, secretOf(firstToken)) {
			c.tb.Errorf("node %d has finished, but node %d accepts the first token", id, other)
		}
	}
	if k.rnd.IntN(4) == 0 {
		return errors.New("sim: the fsync failed")
	}
	return nil
}

func (k *keyrings) finished(token string) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, s := range k.stored {
		if s.Current != secretOf(token) || s.Closing || len(s.Offered) > 0 {
			return false
		}
	}
	return true
}

// Operators roll out rival tokens, typos and the first token, while nodes lose power and links and disks fail.
func TestTokenChanges(t *testing.T) {
	first := testenv.Seed(t)
	for round := range uint64(testenv.Sized(1, 40)) {
		t.Logf("seed %d", first+round)
		synctest.Test(t, func(t *testing.T) { runTokenChanges(t, first+round) })
	}
}

func runTokenChanges(t *testing.T, seed uint64) {
	t.Helper()
	c := newCluster(t, options{seed: seed, splits: fourShards, snapshotEntries: 400})
	defer c.close()
	rnd, w, k := rand.New(rand.NewPCG(seed, 70)), newWorkload(t, c), &c.keyrings
	k.mu.Lock()
	k.tokens, k.stored, k.rnd = make(map[uint64]string), make(map[uint64]datadir.Keyring), rand.New(rand.NewPCG(seed, 71))
	for _, n := range c.nodes {
		k.stored[n.id] = datadir.Keyring{Current: secretOf(firstToken)}
	}
	k.mu.Unlock()
	roll := func(token string, count int) {
		for _, i := range rnd.Perm(nodes)[:count] {
			n := c.nodes[i]
			k.mu.Lock()
			k.tokens[n.id] = token
			k.mu.Unlock()
			err := n.die(true, rnd)
			time.Sleep(time.Duration(rnd.IntN(200)) * time.Millisecond)
			if err = cmp.Or(err, n.restart(c.ctx)); err != nil {
				t.Error(err)
			}
			time.Sleep(time.Duration(rnd.IntN(400)) * time.Millisecond)
		}
	}
	c.net.setFaults(faults{lose: 5, repeat: 10, reorder: 10, late: 20 * time.Millisecond, loseCall: 30, loseAnswer: 30, slow: 60})
	w.start(1)
	chaos{transfers: time.Second, cuts: 2 * time.Second}.wreak(w)
	for i := range 3 {
		token := fmt.Sprint("token ", i)
		roll(token, nodes)
		roll([]string{token, firstToken, "typo", "token 0"}[rnd.IntN(4)], rnd.IntN(nodes))
	}
	roll("last", nodes)
	c.eventually("the last change has finished", func() bool { return k.finished("last") })
	w.end()
	w.calm()
	w.wg.Wait()
	w.verify(w.settle())
}

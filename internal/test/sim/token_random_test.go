//go:build integration

package sim

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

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

package sim

import (
	"cmp"
	"errors"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"

	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/node/keyring"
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

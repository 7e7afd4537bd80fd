// Package keyring holds the secrets that a node accepts from its peers, and runs changes of the cluster token.
// See docs/design/cluster-token.md.
//
// This package is not a public API.
package keyring

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"

	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/internal/peer"
)

// These bounds keep a keyring small enough for a handshake.
const (
	maxOffered = 8
	maxRetired = 32
)

var (
	errOtherToken = errors.New("its --initial-cluster-token is not the cluster's token")
	errRetired    = errors.New("its --initial-cluster-token has been replaced, and cannot be used again")
	errTooMany    = fmt.Errorf("it was given more than %d new tokens; first finish the change with one of the earlier ones", maxOffered)
)

// Config describes a node's stored secrets and its configured token.
type Config struct {
	// Node is the node's ID.
	Node uint64
	// Stored is the keyring in the data directory, and Store replaces it durably.
	Stored datadir.Keyring
	Store  func(datadir.Keyring) error
	// Configured has the join secrets of all spellings of the configured token.
	Configured []string
	// Offer, unless nil, is the secret to change to if the keyring does not have that token.
	Offer *datadir.Secret
	// Report receives the reason why a change is unfinished, and nil when it has finished. It must not block.
	Report func(error)
	Log    *slog.Logger
}

// Ring is the keyring of one process. It is safe for concurrent use.
type Ring struct {
	c        Config
	wanted   datadir.Secret
	mismatch error
	// others is the lifetime of all secrets but the wanted one.
	others     context.Context //nolint:containedctx // see peer.Key.Valid
	dropOthers context.CancelFunc
	// Only Run changes the fields below. unstored says that the wanted secret is only in memory.
	keyring  atomic.Pointer[datadir.Keyring]
	unstored atomic.Bool
}

// New decides which secret the process wants. It stores nothing.
func New(c Config) *Ring {
	k := c.Stored
	all := accepted(&k)
	r := &Ring{c: c, wanted: all[len(all)-1]}
	r.others, r.dropOthers = context.WithCancel(context.Background())
	switch at := slices.IndexFunc(all, func(s datadir.Secret) bool { return slices.Contains(c.Configured, s.Join) }); {
	case at >= 0:
		r.wanted = all[at]
	case slices.ContainsFunc(c.Configured, func(join string) bool { return slices.Contains(k.Retired, digest(join)) }):
		r.mismatch = errRetired
	case c.Offer == nil:
		r.mismatch = errOtherToken
	case len(k.Offered) >= maxOffered:
		r.mismatch = errTooMany
	default:
		r.wanted, k.Offered = *c.Offer, append(slices.Clip(k.Offered), *c.Offer)
		r.unstored.Store(true)
	}
	r.keyring.Store(&k)
	if r.changing() {
		c.Report(errStarting)
	}
	return r
}

func accepted(k *datadir.Keyring) []datadir.Secret {
	return append([]datadir.Secret{k.Current}, k.Offered...)
}

func digest(join string) string {
	return fmt.Sprintf("%.8x", sha256.Sum256([]byte("latchkey retired "+join)))
}

// Mismatch returns why the node does not accept its configured token, or nil.
func (r *Ring) Mismatch() error { return r.mismatch }

// Keys is peer.Config.Keys.
func (r *Ring) Keys() []peer.Key {
	k := r.keyring.Load()
	key := func(valid context.Context, s datadir.Secret) peer.Key {
		return peer.Key{Peer: []byte(s.Peer), Join: []byte(s.Join), Current: s == k.Current, Valid: valid}
	}
	keys := []peer.Key{key(context.Background(), r.wanted)}
	for _, s := range slices.Backward(accepted(k)) {
		if s != r.wanted {
			keys = append(keys, key(r.others, s))
		}
	}
	return keys
}

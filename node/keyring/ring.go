// Package keyring holds the secrets that a node accepts from its peers, and runs changes of the cluster token.
// See docs/design/cluster-token.md and docs/design/public-tokens.md.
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
	"sync"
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
	// Public has the secrets that anyone can derive.
	Public []datadir.Secret
	// Report receives the reason why a change of the token is unfinished, and nil when it has finished. It must not block.
	Report func(error)
	Log    *slog.Logger
}

// state is a keyring, and the secret in it that the process wants the cluster to use.
type state struct {
	datadir.Keyring

	// Invariant: wanted.Join never changes while the process runs.
	wanted datadir.Secret
}

// Ring is the keyring of one process. It is safe for concurrent use.
type Ring struct {
	c        Config
	mismatch error
	// others is the lifetime of the secrets of all tokens but the wanted one.
	others     context.Context //nolint:containedctx // see peer.Key.Valid
	dropOthers context.CancelFunc
	// closed is closed, by markClosed, when no member accepts a public peer key.
	closed     chan struct{}
	markClosed func()
	// Only Run changes the fields below. unstored says that the wanted secret is only in memory, and obstacle why
	// the last step has failed.
	state    atomic.Pointer[state]
	unstored atomic.Bool
	obstacle atomic.Pointer[error]
}

// New decides which secret the process wants. It stores nothing.
func New(c Config) *Ring {
	s := &state{Keyring: c.Stored}
	latestFirst := accepted(&s.Keyring)
	slices.Reverse(latestFirst)
	s.wanted = latestFirst[0]
	r := &Ring{c: c, closed: make(chan struct{})}
	r.others, r.dropOthers = context.WithCancel(context.Background())
	r.markClosed = sync.OnceFunc(func() { close(r.closed) })
	switch at := slices.IndexFunc(latestFirst, func(s datadir.Secret) bool { return slices.Contains(c.Configured, s.Join) }); {
	case at >= 0:
		s.wanted = latestFirst[at]
	case slices.ContainsFunc(c.Configured, func(join string) bool { return slices.Contains(s.Retired, digest(join)) }):
		r.mismatch = errRetired
	case c.Offer == nil:
		r.mismatch = errOtherToken
	case len(s.Offered) >= maxOffered:
		r.mismatch = errTooMany
	default:
		s.wanted, s.Offered = *c.Offer, append(slices.Clip(s.Offered), *c.Offer)
		r.unstored.Store(true)
	}
	r.state.Store(s)
	r.obstacle.Store(new(errStarting))
	if r.changingToken() {
		c.Report(errStarting)
	}
	if exposed := r.publicPeer(s.Current) || s.Closing && r.publicJoin(s.Current); !exposed {
		r.markClosed()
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

// PublicToken reports whether the cluster's token is public.
func (r *Ring) PublicToken() bool { return r.publicJoin(r.state.Load().Current) }

// Keys is peer.Config.Keys.
func (r *Ring) Keys() []peer.Key {
	s := r.state.Load()
	key := func(secret datadir.Secret) peer.Key {
		k := peer.Key{
			Peer: []byte(secret.Peer), Join: []byte(secret.Join), Current: secret == s.Current, PublicJoin: r.publicJoin(secret), Valid: r.others,
		}
		if secret.Join == s.wanted.Join {
			k.Valid = context.Background()
		}
		return k
	}
	keys := []peer.Key{key(s.wanted)}
	for _, secret := range slices.Backward(accepted(&s.Keyring)) {
		if secret != s.wanted {
			keys = append(keys, key(secret))
		}
	}
	return keys
}

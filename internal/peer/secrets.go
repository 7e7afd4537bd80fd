package peer

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"slices"
)

// Key has the secrets that derive from one cluster token. See docs/design/cluster-token.md.
type Key struct {
	// Peer is the secret of members, and Join that of join requests and probes.
	Peer, Join []byte
	// Current marks the key for callers that name no accepted one, such as the members of a cluster
	// that is too old to join.
	Current bool
	// PublicJoin says that anyone can derive Join, which then allows no join or status request by itself.
	PublicJoin bool
	// Valid ends when the node drops the key. The connections that proved it are then closed.
	Valid context.Context //nolint:containedctx // the key's lifetime
}

func (k Key) secret(join bool) []byte {
	if join {
		return k.Join
	}
	return k.Peer
}

func fixedKey(secret []byte) Key {
	return Key{Peer: secret, Join: secret, Current: true, Valid: context.Background()}
}

// keys returns the accepted keys, the preferred one first.
func (c *Config) keys() []Key {
	if c.Keys != nil {
		return c.Keys()
	}
	return []Key{fixedKey(c.Secret)}
}

// hint names a secret to a node that has it too. It proves nothing.
func hint(secret, nonce []byte) []byte {
	mac := hmac.New(sha256.New, secret)
	mac.Write([]byte("latchkey hint"))
	mac.Write(nonce)
	return mac.Sum(nil)
}

// chooseKey returns the accepted key that the caller prefers, or else the current one.
func chooseKey(keys []Key, o *opening) (chosen Key) {
	best := len(o.Hints)
	for _, k := range keys {
		own := hint(k.secret(o.joins()), o.Nonce)
		if at := slices.IndexFunc(o.Hints[:best], func(h []byte) bool { return hmac.Equal(h, own) }); at >= 0 {
			chosen, best = k, at
		} else if k.Current && best == len(o.Hints) {
			chosen = k
		}
	}
	return chosen
}

package peer

import (
	"bytes"
	"context"
	"crypto/ecdh"
	"crypto/hpke"
	"crypto/sha256"
	"errors"
	"fmt"
)

// A guest is a node that joins without the cluster's token, as etcd's members do. It proves
// instead that it serves a peer URL that an operator has added:
//
//  1. The guest sends a join request with a fresh public key.
//  2. The member checks that the request's peer URLs are those of a member that was added and has
//     not started yet.
//  3. The member calls those URLs. Whoever serves them responds with the digest of its own request.
//  4. If the digests match, the member admits the guest, and encrypts the admission, which holds the
//     cluster's secret, to the guest's key.

// guestSecret is public. It lets both calls reuse the handshake, where it proves nothing and
// allows nothing but a join request.
const guestSecret = "latchkey guest"

var (
	guestKEM    = hpke.DHKEM(ecdh.X25519())
	errNotAtURL = errors.New("another process serves its peer URLs")
)

// Guest is a node that asks to join without knowing the cluster's secret.
type Guest struct {
	// Mesh responds to the members' calls. The caller serves it on the peer URLs and closes it.
	*Mesh
	key     hpke.PrivateKey
	request Joining
}

// NewGuest prepares a join request. cfg needs no secret and no identity.
func NewGuest(cfg Config, j Joining) (*Guest, error) {
	key, err := guestKEM.GenerateKey()
	if err != nil {
		return nil, fmt.Errorf("generate join key: %w", err)
	}
	j.GuestKey = key.PublicKey().Bytes()
	cfg.Secret = []byte(guestSecret)
	cfg.ClusterID = func() uint64 { return 1 } // a mesh without a cluster rejects the call
	cfg.Admit = func(Hello) error { return errNoCluster }
	cfg.Join = func(context.Context, Joining) ([]byte, error) { return j.digest(), nil }
	return &Guest{Mesh: New(cfg), key: key, request: j}, nil
}

// Join is like the function Join, for a guest.
func (g *Guest) Join(ctx context.Context, urls []string) (admission []byte, err error) {
	sealed, _, err := Join(ctx, g.guestConfig(), urls, g.request)
	if err != nil {
		return nil, err
	}
	return hpke.Open(g.key, hpke.HKDFSHA256(), hpke.AES256GCM(), []byte(guestSecret), sealed)
}

// guestConfig is the configuration for a call from or to a guest.
func (m *Mesh) guestConfig() Config {
	return Config{Secret: []byte(guestSecret), TLS: m.cfg.TLS, Timeout: m.cfg.Timeout, Log: m.cfg.Log, Redirect: m.cfg.Redirect}
}

// admitGuest is Config.Join for a caller that has proved nothing yet.
func (m *Mesh) admitGuest(ctx context.Context, j Joining) ([]byte, error) {
	key, err := guestKEM.NewPublicKey(j.GuestKey)
	if err != nil {
		return nil, fmt.Errorf("%w: invalid join key: %w", ErrBarred, err)
	}
	if err := m.cfg.Expects(ctx, j); err != nil {
		return nil, err
	}
	digest, _, err := Join(ctx, m.guestConfig(), j.PeerURLs, Joining{})
	if err != nil {
		// Not wrapped: a refusal of this call is not a refusal of the guest.
		return nil, fmt.Errorf("cannot reach it at its peer URLs: %s", err.Error())
	}
	if !bytes.Equal(digest, j.digest()) {
		return nil, errNotAtURL
	}
	admission, err := m.cfg.Join(ctx, j)
	if err != nil {
		return nil, err
	}
	return hpke.Seal(key, hpke.HKDFSHA256(), hpke.AES256GCM(), []byte(guestSecret), admission)
}

// digest identifies a guest's request.
func (j Joining) digest() []byte {
	sum := sha256.Sum256(fmt.Appendf(nil, "%x %q %q %d", j.GuestKey, j.PeerURLs, j.DataDirID, j.Version))
	return sum[:]
}

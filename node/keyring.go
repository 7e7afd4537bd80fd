package node

import (
	"context"
	"fmt"
	"strings"

	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/node/config"
	"github.com/latchkey-db/latchkey/node/identity"
	"github.com/latchkey-db/latchkey/node/keyring"
	"github.com/latchkey-db/latchkey/placement/vitals"
	"github.com/latchkey-db/latchkey/router"
)

// peerSecrets are the means by which a node tells its peers from strangers.
type peerSecrets struct {
	keyring *keyring.Ring
	// certified is config.Config.CertifiesPeers.
	certified bool
}

// openSecrets decides which secrets the node accepts from its peers.
func (e *env) openSecrets(dir *datadir.Dir) peerSecrets {
	k := keyringConfig(e.flags, dir.Identity())
	k.Store, k.Log = dir.StoreKeyring, e.log
	k.Report = func(err error) { e.preconditions.Set(e.log, vitals.TokenChange, err) }
	return peerSecrets{keyring: newKeyring(e.flags, k), certified: e.flags.CertifiesPeers()}
}

// exposure returns an error while a stranger can pose as a member.
func (s peerSecrets) exposure() error {
	if s.certified {
		return nil
	}
	return s.keyring.Exposure()
}

// checkExposure returns the exposure of a node whose clients must authenticate.
func (s peerSecrets) checkExposure(ctx context.Context, c *config.Config, r *router.Router) error {
	obstacle := s.exposure()
	if obstacle == nil {
		return nil
	}
	exposure := fmt.Errorf("the cluster token is public, so anyone who reaches a peer port can bypass authentication: %w", obstacle)
	if c.ClientTLS.ClientCertAuth || c.ClientTLS.TrustedCAFile != "" {
		return exposure
	}
	ctx, cancel := context.WithTimeout(ctx, c.ElectionTimeout)
	defer cancel()
	if users, err := r.Users(ctx); err == nil && users.Enabled {
		return exposure
	}
	return nil
}

// newKeyring returns a keyring. It warns if the configured token is a secret one, but the cluster's is not.
func newKeyring(c *config.Config, k keyring.Config) *keyring.Ring {
	ring := keyring.New(k)
	if k.Offer == nil && !config.PublicToken(c.ClusterToken) && ring.Mismatch() != nil && ring.PublicToken() {
		k.Log.Warn("this cluster has the public default token; to replace it by --initial-cluster-token, " +
			"restart each node with --change-cluster-token (see docs/operate/security.md)")
	}
	return ring
}

// keyringConfig derives the secrets of the configured token.
func keyringConfig(c *config.Config, id datadir.Identity) keyring.Config {
	k := keyring.Config{Node: id.NodeID, Stored: id.Keyring(), Public: identity.PublicSecrets(id.Salt)}
	for _, given := range identity.JoinCredentials(c.ClusterToken) {
		k.Configured = append(k.Configured, given.Secret)
	}
	if token := strings.TrimRight(c.ClusterToken, "\n"); c.ChangeClusterToken && !config.PublicToken(token) {
		k.Offer = &datadir.Secret{Peer: identity.PeerSecret(token, id.Salt), Join: identity.PeerSecret(token, "")}
	}
	return k
}

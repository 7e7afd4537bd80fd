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
)

// openKeyring decides which secrets the node accepts from its peers.
func (n *Node) openKeyring(o *Options) error {
	k := keyringConfig(o.Config, n.dir.Identity())
	k.Store, k.Log = n.dir.StoreKeyring, n.log
	k.Report = func(err error) { n.preconditions.Set(n.log, vitals.TokenChange, err) }
	n.keyring = keyring.New(k)
	n.sayPublicToken(o.Config, k)
	n.certifiesPeers = o.Config.CertifiesPeers()
	return nil
}

// exposure returns an error while a stranger can pose as a member.
func (n *Node) exposure() error {
	if n.certifiesPeers {
		return nil
	}
	return n.keyring.Exposure()
}

// checkExposure returns the exposure of a node whose clients must authenticate.
func (n *Node) checkExposure(ctx context.Context, c *config.Config) error {
	obstacle := n.exposure()
	if obstacle == nil {
		return nil
	}
	exposure := fmt.Errorf("the cluster token is public, so anyone who reaches a peer port can bypass authentication: %w", obstacle)
	if c.ClientTLS.ClientCertAuth || c.ClientTLS.TrustedCAFile != "" {
		return exposure
	}
	ctx, cancel := context.WithTimeout(ctx, n.electionTimeout)
	defer cancel()
	if users, err := n.router.Users(ctx); err == nil && users.Enabled {
		return exposure
	}
	return nil
}

// sayPublicToken warns if the configured token is a secret one, but the cluster's is not.
func (n *Node) sayPublicToken(c *config.Config, k keyring.Config) {
	if k.Offer == nil && !config.PublicToken(c.ClusterToken) && n.keyring.Mismatch() != nil && n.keyring.PublicToken() {
		n.log.Warn("this cluster has the public default token; to replace it by --initial-cluster-token, " +
			"restart each node with --change-cluster-token (see docs/operate/security.md)")
	}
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

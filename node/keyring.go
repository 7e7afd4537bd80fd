package node

import (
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
	return nil
}

// sayPublicToken warns if the configured token is a secret one, but the cluster's is not.
func (n *Node) sayPublicToken(c *config.Config, k keyring.Config) {
	if k.Offer == nil && !identity.PublicToken(c.ClusterToken) && n.keyring.Mismatch() != nil && identity.PublicSecret(k.Stored.Current.Join) {
		n.log.Warn("this cluster has the public default token; to replace it by --initial-cluster-token, " +
			"restart each node with --change-cluster-token (see docs/operate/security.md)")
	}
}

// keyringConfig derives the secrets of the configured token.
func keyringConfig(c *config.Config, id datadir.Identity) keyring.Config {
	k := keyring.Config{Node: id.NodeID, Stored: id.Keyring()}
	for _, given := range identity.JoinCredentials(c.ClusterToken) {
		k.Configured = append(k.Configured, given.Secret)
	}
	if token := strings.TrimRight(c.ClusterToken, "\n"); c.ChangeClusterToken && !identity.PublicToken(token) {
		k.Offer = &datadir.Secret{Peer: identity.PeerSecret(token, id.Salt), Join: identity.PeerSecret(token, "")}
	}
	return k
}

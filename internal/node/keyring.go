package node

import (
	"slices"
	"strings"

	"github.com/latchkey-db/latchkey/internal/member/keyring"
	"github.com/latchkey-db/latchkey/internal/node/config"
	"github.com/latchkey-db/latchkey/internal/node/datadir"
	"github.com/latchkey-db/latchkey/internal/placement/vitals"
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
	if k.Offer == nil && !publicToken(c.ClusterToken) && n.keyring.Mismatch() != nil && publicSecret(k.Stored.Current.Join) {
		n.log.Warn("this cluster has the public default token; to replace it by --initial-cluster-token, " +
			"restart each node with --change-cluster-token (see docs/security.md)")
	}
}

// keyringConfig derives the secrets of the configured token.
func keyringConfig(c *config.Config, id datadir.Identity) keyring.Config {
	k := keyring.Config{Node: id.NodeID, Stored: id.Keyring()}
	for _, given := range joinCredentials(c.ClusterToken) {
		k.Configured = append(k.Configured, given.secret)
	}
	if token := strings.TrimRight(c.ClusterToken, "\n"); c.ChangeClusterToken && !publicToken(token) {
		k.Offer = &datadir.Secret{Peer: peerSecret(token, id.Salt), Join: peerSecret(token, "")}
	}
	return k
}

var publicTokens = []string{config.DefaultClusterToken, ""}

func publicToken(token string) bool { return slices.Contains(publicTokens, token) }

// publicSecret reports whether a join secret derives from a public token.
func publicSecret(secret string) bool {
	return slices.ContainsFunc(publicTokens, func(token string) bool {
		return secret == peerSecret(token, "") || secret == migratedSecret(deploymentID(token, ""))
	})
}

// Package join implements the handshake by which a node asks a cluster's member to admit it.
//
// Client is the side of the new node, and Server that of the member. See docs/design/joining.md.
//
// This package is not a public API.
package join

import (
	"cmp"

	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/node/identity"
)

// admission is the response to an admitted node.
type admission struct {
	// Node is its member ID, and Replica the ID of its replicas.
	Node    uint64 `json:"node,string"`
	Replica uint64 `json:"replica"`
	// Deployment and Salt are datadir.Identity's.
	Deployment uint64 `json:"deployment,string"`
	Salt       string `json:"salt,omitempty"`
	// PeerSecret, JoinSecret and TokenChanges are datadir.Identity's. Only a guest gets them, encrypted.
	PeerSecret   string               `json:"peer_secret,omitempty"`
	JoinSecret   string               `json:"join_secret,omitempty"`
	TokenChanges datadir.TokenChanges `json:"token_changes,omitzero"`
	// Keyring has the same for a node with a token, from keyring.Ring.Seal.
	Keyring []byte `json:"keyring,omitempty"`
	// ChecksAddresses is datadir.Identity's.
	ChecksAddresses bool `json:"checks_addresses,omitempty"`
	// Nodes are the members.
	Nodes []datadir.Member `json:"nodes"`

	// token is the spelling of the token that the member accepted.
	token string
}

func (a *admission) setKeyring(k datadir.Keyring) {
	var id datadir.Identity
	id.SetKeyring(k)
	a.PeerSecret, a.JoinSecret, a.TokenChanges = id.PeerSecret, id.JoinSecret, id.TokenChanges
}

// identity returns the admitted node's identity.
func (a *admission) identity() datadir.Identity {
	return datadir.Identity{
		NodeID: a.Node, Replica: a.Replica, DeploymentID: a.Deployment,
		PeerSecret: cmp.Or(a.PeerSecret, identity.PeerSecret(a.token, a.Salt)),
		JoinSecret: cmp.Or(a.JoinSecret, identity.JoinSecret(a.token, a.Salt)), Salt: a.Salt, TokenChanges: a.TokenChanges,
		Nodes: a.Nodes, LogShards: identity.DefaultLogShards, ChecksAddresses: a.ChecksAddresses,
	}
}

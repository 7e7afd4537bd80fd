package datadir

import "cmp"

// Secret has the peer and join secrets that derive from one cluster token.
type Secret struct {
	Peer string `json:"peer"`
	Join string `json:"join"`
}

// TokenChanges is the part of a Keyring that is empty until the cluster token first changes.
type TokenChanges struct {
	// Offered are the secrets that the node accepts beside the current one, oldest first.
	Offered []Secret `json:"offered,omitempty"`
	// Retired has digests of the join secrets that were current earlier.
	Retired []string `json:"retired,omitempty"`
	// Closing says that the node has switched, but other members may still accept another secret.
	Closing bool `json:"closing,omitempty"`
}

// IsZero reports whether the value is empty.
func (c TokenChanges) IsZero() bool { return len(c.Offered)+len(c.Retired) == 0 && !c.Closing }

// Keyring has a node's secrets. See docs/design/cluster-token.md.
type Keyring struct {
	TokenChanges

	Current Secret `json:"current"`
}

// Keyring returns the identity's secrets. The caller must not change the slices.
func (id *Identity) Keyring() Keyring {
	return Keyring{id.TokenChanges, Secret{Peer: id.PeerSecret, Join: cmp.Or(id.JoinSecret, id.PeerSecret)}}
}

// SetKeyring replaces the identity's secrets.
func (id *Identity) SetKeyring(k Keyring) {
	id.PeerSecret, id.JoinSecret, id.TokenChanges = k.Current.Peer, k.Current.Join, k.TokenChanges
	if id.JoinSecret == id.PeerSecret {
		id.JoinSecret = ""
	}
}

// StoreKeyring durably replaces the secrets. It may be called concurrently, after Finish.
func (d *Dir) StoreKeyring(k Keyring) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	before := d.id
	d.id.SetKeyring(k)
	err := d.write()
	if err != nil {
		d.id = before
	}
	return err
}

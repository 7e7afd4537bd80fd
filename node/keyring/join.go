package keyring

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/internal/peer"
)

const sealPurpose = "latchkey keyring"

var (
	errGuest    = errors.New("a node cannot join without a token while the cluster token is changing; give it the new token, or remove its member")
	errUnwanted = errors.New("the cluster token is changing; start this node with the new token")
)

// ForGuest returns the keyring of a node that joins without a token.
func (r *Ring) ForGuest() (datadir.Keyring, error) {
	if r.changingToken() {
		return datadir.Keyring{}, errGuest
	}
	return r.state.Load().Keyring, nil
}

// CheckJoin returns an error unless a node may join with the secret that it has proved. Other members may already
// have dropped every secret but the wanted one.
func (r *Ring) CheckJoin(proved string) error {
	if proved != r.state.Load().wanted.Join {
		return errUnwanted
	}
	return nil
}

// Seal returns the keyring of a joining node, encrypted with the join secret that the node has proved.
func (r *Ring) Seal(proved string) ([]byte, error) {
	if err := r.CheckJoin(proved); err != nil {
		return nil, err
	}
	k := r.state.Load().Keyring
	// The joining node gets an offer only after this node has stored it.
	unstored := r.unstored.Load()
	k.Offered = slices.DeleteFunc(slices.Clone(k.Offered), func(s datadir.Secret) bool { return unstored || s.Join != proved })
	plain, err := json.Marshal(k)
	if err != nil {
		return nil, fmt.Errorf("encode keyring: %w", err)
	}
	aead, err := peer.Cipher([]byte(proved), sealPurpose)
	if err != nil {
		return nil, fmt.Errorf("encrypt keyring: %w", err)
	}
	return aead.Seal(nil, nil, plain, nil), nil
}

// Unseal decrypts the result of Seal.
func Unseal(proved string, sealed []byte) (k datadir.Keyring, err error) {
	aead, err := peer.Cipher([]byte(proved), sealPurpose)
	if err != nil {
		return k, fmt.Errorf("decrypt keyring: %w", err)
	}
	plain, err := aead.Open(nil, nil, sealed, nil)
	if err != nil {
		return k, fmt.Errorf("decrypt keyring: %w", err)
	}
	err = json.Unmarshal(plain, &k)
	return k, err
}

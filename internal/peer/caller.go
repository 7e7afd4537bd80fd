package peer

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"net"
)

// Caller is a node that has called one without a cluster, and has or may have a cluster itself.
type Caller struct {
	// Node is the ID that it claims, and Remote the address that it connects from.
	Node   uint64
	Remote string

	// proved is its greeting, if it has sent one. Otherwise cards are those of its opening.
	proved *Hello
	cards  [][]byte
}

// URLs returns the caller's peer URLs. ok is false unless the caller has the mesh's secret or one
// of the join secrets.
func (c Caller) URLs(joinSecrets []string) (urls []string, ok bool) {
	if c.proved != nil {
		return c.proved.URLs, true
	}
	for _, secret := range joinSecrets {
		aead, err := Cipher([]byte(secret), cardPurpose)
		if err != nil {
			continue
		}
		for _, card := range c.cards {
			if plain, err := aead.Open(nil, nil, card, nil); err == nil && json.Unmarshal(plain, &urls) == nil {
				return urls, true
			}
		}
	}
	return nil, false
}

const cardPurpose = "latchkey caller card"

// Cipher derives a cipher with random nonces from a secret, for one purpose.
func Cipher(secret []byte, purpose string) (cipher.AEAD, error) {
	key, err := hkdf.Key(sha256.New, secret, nil, purpose, 32)
	if err != nil {
		return nil, err
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCMWithRandomNonce(block)
}

// introduce adds to an opening which keys this node has, and whether it has a cluster.
func (m *Mesh) introduce(o *opening, keys []Key) error {
	for _, k := range keys {
		o.Hints = append(o.Hints, hint(k.Peer, o.Nonce))
	}
	h := m.hello(o.To)
	o.New = h.Cluster == 0
	if o.New || o.Node == 0 {
		return nil
	}
	urls, err := json.Marshal(h.URLs)
	if err != nil {
		return fmt.Errorf("encode peer URLs: %w", err)
	}
	for i, k := range keys {
		switch aead, err := Cipher(k.Join, cardPurpose); {
		case err != nil:
			return fmt.Errorf("encrypt peer URLs: %w", err)
		case k.Current:
			o.Card = aead.Seal(nil, nil, urls, nil)
		case i == 0:
			o.NextCard = aead.Seal(nil, nil, urls, nil)
		}
	}
	return nil
}

// noteCaller reports a finished handshake to Config.Called. g is empty unless the caller has
// authenticated it.
func (m *Mesh) noteCaller(conn net.Conn, o *opening, g *greeting) {
	if m.cfg.Called == nil || o.Node == 0 || o.New || m.cfg.ClusterID() != 0 {
		return
	}
	c := Caller{Node: o.Node, Remote: fmt.Sprint(conn.RemoteAddr()), cards: o.cards()}
	if g.Node != 0 {
		if g.Cluster == 0 {
			return
		}
		c.proved = &g.Hello
	}
	m.cfg.Called(c)
}

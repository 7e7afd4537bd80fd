package config

import (
	"slices"
	"strings"
)

// DefaultClusterToken is the token of a node that is started without one.
const DefaultClusterToken = "etcd-cluster"

// publicTokens are those that anyone can guess: the empty one, the default, and the examples in this
// manual and in etcd's clustering guide. See docs/design/public-tokens.md.
var publicTokens = []string{"", DefaultClusterToken, "replace-with-a-random-secret", "etcd-cluster-1", "etcd-cluster-2"}

const byteOrderMark = "\ufeff"

// BareToken returns a token without what an editor adds to a file: a byte order mark and final newlines.
func BareToken(token string) string {
	return strings.TrimRight(strings.TrimPrefix(token, byteOrderMark), "\r\n")
}

// PublicToken reports whether anyone can guess a token.
func PublicToken(token string) bool { return slices.Contains(publicTokens, BareToken(token)) }

// PublicSpellings returns the public tokens, as each usual kind of file has them.
func PublicSpellings() (spellings []string) {
	for _, token := range publicTokens {
		for _, ending := range []string{"", "\n", "\r\n"} {
			spellings = append(spellings, token+ending, byteOrderMark+token+ending)
		}
	}
	return spellings
}

// CertifiesPeers reports whether every peer listener requires a certificate from the operator's CA.
func (c *Config) CertifiesPeers() bool {
	for _, u := range c.ListenPeerURLs {
		if !secure(u) {
			return false
		}
	}
	return c.PeerTLS.TrustedCAFile != ""
}

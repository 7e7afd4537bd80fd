package config

import (
	"slices"
	"strings"
)

// DefaultClusterToken is the token of a node that is started without one.
const DefaultClusterToken = "etcd-cluster"

// PublicTokens returns the cluster tokens that anyone can guess: the empty one, the default, and the examples in this
// manual and in etcd's clustering guide. See docs/design/public-tokens.md.
func PublicTokens() []string {
	return []string{"", DefaultClusterToken, "replace-with-a-random-secret", "etcd-cluster-1", "etcd-cluster-2"}
}

// PublicToken reports whether anyone can guess a token. A final newline makes no difference.
func PublicToken(token string) bool {
	return slices.Contains(PublicTokens(), strings.TrimRight(token, "\r\n"))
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

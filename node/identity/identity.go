// Package identity derives a node's IDs and secrets from its flags.
//
// Data directories store the results and peers compare them, so no derivation may ever change.
//
// This package is not a public API.
package identity

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/node/config"
)

// SortedURLs returns URLs in their canonical order.
func SortedURLs(urls types.URLs) []string {
	s := urls.StringSlice()
	slices.Sort(s)
	return s
}

// MemberID returns the ID of the initial member with these peer URLs. Nodes with the same flags agree on their IDs
// without communicating.
func MemberID(peerURLs []string, token string) uint64 {
	return digest("member", strings.Join(peerURLs, ","), token)
}

// PeerSecret returns the secret with which members authenticate each other. The member IDs do not derive from it, but
// from the token. salt is empty unless the cluster was restored.
func PeerSecret(token, salt string) string {
	mac := hmac.New(sha256.New, []byte(token+salt))
	mac.Write([]byte("latchkey peer secret"))
	return hex.EncodeToString(mac.Sum(nil))
}

// JoinSecret returns the secret that authenticates a join request, or "" if it equals PeerSecret.
func JoinSecret(token, salt string) string {
	if salt == "" {
		return ""
	}
	return PeerSecret(token, "")
}

// DeploymentID keeps the Raft traffic of clusters with different tokens apart.
func DeploymentID(token, salt string) uint64 { return digest("deployment", token+salt) }

// digest returns a number that is never 0.
func digest(parts ...string) uint64 {
	sum := sha256.Sum256([]byte(strings.Join(parts, "\x00")))
	return max(binary.BigEndian.Uint64(sum[:]), 1)
}

// MigratedSecret is the peer secret of a cluster from format 1. Its directories hold no token, and
// a restart need not pass one, so the secret follows from the token's digest.
func MigratedSecret(deployment uint64) string {
	return PeerSecret("", fmt.Sprintf("\x00migrated %x", deployment))
}

// Credential is a join secret that a cluster with this node's token may have.
type Credential struct {
	// Token is the spelling from which Secret is derived.
	Token, Secret string
	// Migrated says that Secret is a MigratedSecret.
	Migrated bool
}

// JoinCredentials returns the join secrets to try, the likeliest first. A token file usually ends in a newline, which
// a restore and the shell drop but Kubernetes keeps. Clusters of both spellings exist, and store only derived secrets.
func JoinCredentials(token string) []Credential {
	spellings, bare := []string{token}, strings.TrimRight(token, "\n")
	asText := config.BareToken(token) // as a restore reads a file from Windows
	for _, other := range []string{bare, bare + "\n", asText} {
		if !slices.Contains(spellings, other) && token != config.DefaultClusterToken {
			spellings = append(spellings, other)
		}
	}
	var current, migrated []Credential
	for _, s := range spellings {
		current = append(current, Credential{Token: s, Secret: PeerSecret(s, "")})
		migrated = append(migrated, Credential{Token: s, Secret: MigratedSecret(DeploymentID(s, "")), Migrated: true})
	}
	return append(current, migrated...)
}

// FirstNodes returns the nodes of --initial-cluster, sorted by ID.
func FirstNodes(c *config.Config) []datadir.Member {
	nodes := make([]datadir.Member, 0, len(c.InitialCluster))
	for name, urls := range c.InitialCluster {
		u := SortedURLs(urls)
		nodes = append(nodes, datadir.Member{ID: MemberID(u, c.ClusterToken), Name: name, PeerURLs: u})
	}
	slices.SortFunc(nodes, func(a, b datadir.Member) int { return cmp.Compare(a.ID, b.ID) })
	return nodes
}

// ListedPeers returns the other nodes of --initial-cluster.
func ListedPeers(c *config.Config) []datadir.Member {
	return slices.DeleteFunc(FirstNodes(c), func(m datadir.Member) bool { return m.Name == c.Name })
}

// DefaultLogShards is the number of workers that write the Raft log of a new directory. A single worker lets all
// shards share each fsync.
const DefaultLogShards = 1

// New returns the identity of an initial member. The token and salt keep its cluster apart from others.
func New(c *config.Config, self types.URLs, salt string) datadir.Identity {
	return datadir.Identity{
		NodeID:       MemberID(SortedURLs(self), c.ClusterToken),
		DeploymentID: DeploymentID(c.ClusterToken, salt),
		PeerSecret:   PeerSecret(c.ClusterToken, salt),
		JoinSecret:   JoinSecret(c.ClusterToken, salt),
		Salt:         salt,
		Nodes:        FirstNodes(c),
		LogShards:    DefaultLogShards,

		ChecksAddresses: true,
	}
}

// PublicSecrets returns the secrets that anyone can derive for a cluster with a salt.
func PublicSecrets(salt string) []datadir.Secret {
	var secrets []datadir.Secret
	for _, spelling := range config.PublicSpellings() {
		migrated := MigratedSecret(DeploymentID(spelling, ""))
		secrets = append(secrets,
			datadir.Secret{Peer: PeerSecret(spelling, salt), Join: PeerSecret(spelling, "")},
			datadir.Secret{Peer: migrated, Join: migrated})
	}
	return secrets
}

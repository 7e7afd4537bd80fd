package node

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

	"github.com/latchkey-db/latchkey/internal/node/config"
	"github.com/latchkey-db/latchkey/internal/node/datadir"
)

func sortedURLs(urls types.URLs) []string {
	s := urls.StringSlice()
	slices.Sort(s)
	return s
}

// memberID is the id of the node with these peer URLs. All nodes of a cluster that
// are started with the same flags agree on their ids before they have exchanged a
// word: an id follows from the peer URLs and the token.
func memberID(peerURLs []string, token string) uint64 {
	return digest("member", strings.Join(peerURLs, ","), token)
}

// peerSecret is what nodes prove to each other that they know. Nothing that is sent or
// answered follows from it, other than the ids that follow from the token itself. salt is what a restored
// cluster has beside its token.
func peerSecret(token, salt string) string {
	mac := hmac.New(sha256.New, []byte(token+salt))
	mac.Write([]byte("latchkey peer secret"))
	return hex.EncodeToString(mac.Sum(nil))
}

// joinSecret is what nodes prove to know that ask to join; empty where it is peerSecret.
func joinSecret(token, salt string) string {
	if salt == "" {
		return ""
	}
	return peerSecret(token, "")
}

// deploymentID keeps the Raft traffic of clusters with different tokens apart.
func deploymentID(token, salt string) uint64 { return digest("deployment", token+salt) }

// digest returns a number that is never 0.
func digest(parts ...string) uint64 {
	sum := sha256.Sum256([]byte(strings.Join(parts, "\x00")))
	return max(binary.BigEndian.Uint64(sum[:]), 1)
}

// migratedSecret is the peer secret of a cluster from format 1. Its directories hold no token, and
// a restart need not pass one, so the secret follows from the token's digest.
func migratedSecret(deployment uint64) string {
	return peerSecret("", fmt.Sprintf("\x00migrated %x", deployment))
}

// credential is a join secret that a cluster with this node's token may have.
type credential struct {
	// token is the spelling from which secret is derived.
	token, secret string
	// migrated says that secret is a migratedSecret.
	migrated bool
}

// joinCredentials returns the join secrets to try, the likeliest first. A token file usually ends in a newline, which
// a restore and the shell drop but Kubernetes keeps. Clusters of both spellings exist, and store only derived secrets.
func joinCredentials(token string) []credential {
	spellings, bare := []string{token}, strings.TrimRight(token, "\n")
	for _, other := range []string{bare, bare + "\n"} {
		if other != token && token != config.DefaultClusterToken {
			spellings = append(spellings, other)
		}
	}
	var current, migrated []credential
	for _, s := range spellings {
		current = append(current, credential{token: s, secret: peerSecret(s, "")})
		migrated = append(migrated, credential{token: s, secret: migratedSecret(deploymentID(s, "")), migrated: true})
	}
	return append(current, migrated...)
}

// firstNodes returns the cluster's first nodes by id, as the flags have them.
func firstNodes(c *config.Config) []datadir.Member {
	nodes := make([]datadir.Member, 0, len(c.InitialCluster))
	for name, urls := range c.InitialCluster {
		u := sortedURLs(urls)
		nodes = append(nodes, datadir.Member{ID: memberID(u, c.ClusterToken), Name: name, PeerURLs: u})
	}
	slices.SortFunc(nodes, func(a, b datadir.Member) int { return cmp.Compare(a.ID, b.ID) })
	return nodes
}

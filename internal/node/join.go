package node

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/member"
	"github.com/latchkey-db/latchkey/internal/member/keyring"
	"github.com/latchkey-db/latchkey/internal/member/restoration"
	"github.com/latchkey-db/latchkey/internal/node/config"
	"github.com/latchkey-db/latchkey/internal/node/datadir"
	"github.com/latchkey-db/latchkey/internal/node/identity"
	"github.com/latchkey-db/latchkey/internal/node/metrics"
	"github.com/latchkey-db/latchkey/internal/node/ports"
	"github.com/latchkey-db/latchkey/internal/peer"
	"github.com/latchkey-db/latchkey/internal/placement/shardmap"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/system"
)

// joinPause lies between two rounds of asking the members of a cluster to let this node join.
const joinPause = time.Second

// admission is what a node is told that may join.
type admission struct {
	// Node is the member that it is, and Replica the id of its replicas.
	Node    uint64 `json:"node,string"`
	Replica uint64 `json:"replica"`
	// Deployment is datadir.Identity's, and Salt what a restored cluster has beside its token.
	Deployment uint64 `json:"deployment,string"`
	Salt       string `json:"salt,omitempty"`
	// PeerSecret, JoinSecret and TokenChanges are datadir.Identity's. Only a guest gets them, encrypted.
	PeerSecret   string               `json:"peer_secret,omitempty"`
	JoinSecret   string               `json:"join_secret,omitempty"`
	TokenChanges datadir.TokenChanges `json:"token_changes,omitzero"`
	// Keyring has the same for a node with a token, from keyring.Ring.Seal. Release 1.0 derives the secrets instead.
	Keyring []byte `json:"keyring,omitempty"`
	// ChecksAddresses is datadir.Identity's.
	ChecksAddresses bool `json:"checks_addresses,omitempty"`
	// Nodes are the members.
	Nodes []datadir.Member `json:"nodes"`

	// token is the spelling of the token that the member accepted.
	token string
}

// joinCluster asks the nodes of --initial-cluster, in turn, to let this one join, until one does or says that it never
// will. instance is that of the node's data directory.
func (n *Node) joinCluster(ctx context.Context, o *Options, instance string) (_ datadir.Identity, err error) {
	c := o.Config
	if err := checkJoinable(c); err != nil {
		return datadir.Identity{}, err
	}
	n.metrics.Waiting.Set(metrics.WaitJoin)
	if err := n.openTLS(o); err != nil {
		return datadir.Identity{}, err
	}
	secure, err := n.openPeerTLS(o)
	if err = cmp.Or(err, n.openProbes(o)); err != nil {
		return datadir.Identity{}, err
	}
	ask := n.newJoiner(o, instance, secure)
	if c.ClusterToken == config.DefaultClusterToken {
		if ask.guest, err = peer.NewGuest(ask.mesh, ask.request); err != nil {
			return datadir.Identity{}, err
		}
		defer func() {
			ask.guest.Close() // closes the listeners
			if n.peerListeners = nil; err == nil {
				n.peerListeners, err = ports.ListenPeers(c)
			}
		}()
		if err := secure.Serve(ask.guest.Mesh, n.peerListeners); err != nil {
			return datadir.Identity{}, err
		}
	}
	said := ""
	for {
		for _, m := range identity.FirstNodes(c) {
			if slices.Equal(m.PeerURLs, ask.request.PeerURLs) {
				continue
			}
			a, err := ask.member(ctx, m.PeerURLs)
			if err == nil {
				return a.identity(), nil
			}
			var refused *peer.RefusedError
			switch {
			case ctx.Err() != nil:
				return datadir.Identity{}, context.Cause(ctx)
			case errors.As(err, &refused) && refused.Kind != peer.RefusedOther && refused.Kind != peer.RefusedAddress:
				return datadir.Identity{}, fmt.Errorf("%w: %w", ErrRefused, err)
			case err.Error() != said:
				said = err.Error()
				n.log.Warn("waiting for a cluster member to admit this node", slog.String("asked", m.Name), slog.String("error", said))
			}
		}
		if !timing.Sleep(ctx, joinPause) {
			return datadir.Identity{}, context.Cause(ctx)
		}
	}
}

// checkJoinable checks that a node without data has a member to ask.
func checkJoinable(c *config.Config) error {
	if len(c.InitialCluster) == 1 {
		return fmt.Errorf("cannot join: %s holds no node and --initial-cluster names no other member; "+
			"check --data-dir, or pass the settings that etcdctl member add printed", c.DataDir)
	}
	return nil
}

// joiner sends join requests.
type joiner struct {
	token   string
	mesh    peer.Config
	request peer.Joining
	// guest is nil if the operator passed a token.
	guest *peer.Guest
}

// newJoiner returns the joiner of a data directory's instance.
func (n *Node) newJoiner(o *Options, instance string, secure ports.PeerTLS) *joiner {
	c := o.Config
	j := peer.Joining{PeerURLs: identity.SortedURLs(c.InitialCluster[c.Name]), Instance: instance, Version: system.Version}
	for _, m := range identity.FirstNodes(c) {
		j.Members = append(j.Members, m.PeerURLs)
	}
	mesh := peer.Config{TLS: secure.Dialing, Log: n.log, Timeout: member.SilentElections * c.ElectionTimeout, MaxFrame: maxPeerFrame(c)}
	mesh.Redirect = o.RedirectPeers
	// Only the admission tells whether the cluster checks addresses by default.
	mesh.Addresses = func() peer.AddressCheck { return ports.AddressCheck(&c.PeerTLS, false) }
	return &joiner{token: c.ClusterToken, mesh: mesh, request: j}
}

// send sends the request with each credential that the node has, until one fits.
func (j *joiner) send(ctx context.Context, urls []string) (told []byte, used identity.Credential, err error) {
	for _, used = range identity.JoinCredentials(j.token) {
		mesh := j.mesh
		mesh.Secret = []byte(used.Secret)
		if told, err = peer.Join(ctx, mesh, urls, j.request); !wrongSecret(err) {
			break
		}
	}
	return told, used, err
}

// member asks the member at urls to admit the node.
func (j *joiner) member(ctx context.Context, urls []string) (admission, error) {
	told, used, err := j.send(ctx, urls)
	a := admission{token: used.Token}
	if used.Migrated {
		a.PeerSecret = used.Secret
	}
	if wrongSecret(err) && j.guest != nil {
		told, err = j.guest.Join(ctx, urls)
	}
	if err == nil {
		err = json.Unmarshal(told, &a)
	}
	if err == nil && a.Keyring != nil {
		var k datadir.Keyring
		k, err = keyring.Unseal(used.Secret, a.Keyring)
		a.setKeyring(k)
	}
	return a, decodeRefusal(err)
}

func (a *admission) setKeyring(k datadir.Keyring) {
	var id datadir.Identity
	id.SetKeyring(k)
	a.PeerSecret, a.JoinSecret, a.TokenChanges = id.PeerSecret, id.JoinSecret, id.TokenChanges
}

// decodeRefusal restores system.ErrFirstMember, which crosses the wire only as text. The text is the same in every release.
func decodeRefusal(err error) error {
	if refused, ok := errors.AsType[*peer.RefusedError](err); ok && strings.HasSuffix(refused.Text, system.ErrFirstMember.Error()) {
		return firstMemberError{err}
	}
	return err
}

// firstMemberError is a refusal that also matches system.ErrFirstMember.
type firstMemberError struct{ error }

// Unwrap returns the refusal and the sentinel.
func (e firstMemberError) Unwrap() []error { return []error{e.error, system.ErrFirstMember} }

func wrongSecret(err error) bool {
	var refused *peer.RefusedError
	return errors.As(err, &refused) && !refused.Proved
}

// identity returns that of the node that was admitted.
func (a *admission) identity() datadir.Identity {
	return datadir.Identity{
		NodeID: a.Node, Replica: a.Replica, DeploymentID: a.Deployment,
		PeerSecret: cmp.Or(a.PeerSecret, identity.PeerSecret(a.token, a.Salt)),
		JoinSecret: cmp.Or(a.JoinSecret, identity.JoinSecret(a.token, a.Salt)), Salt: a.Salt, TokenChanges: a.TokenChanges,
		Nodes: a.Nodes, LogShards: identity.DefaultLogShards, ChecksAddresses: a.ChecksAddresses,
	}
}

// admitNew has another node join. An error that wraps peer.ErrBarred says that it never will as it
// is.
func (n *Node) admitNew(ctx context.Context, j peer.Joining) ([]byte, error) {
	cluster := n.admitting.Load()
	if cluster == nil {
		return nil, errNotYet
	}
	if err := n.keyring.CheckJoin(j.Proved); err != nil && j.GuestKey == nil { // expects has checked a guest
		return nil, err
	}
	if restoration.PlanOf(n.dir.Identity()).Names(j.Instance) {
		return nil, errInPlan
	}
	if (j.Name != "" || j.Repair != nil) && j.GuestKey == nil {
		j.Public = identity.PublicSecret(j.Proved)
		state, err := n.member.Service(true).Admit(ctx, j)
		if errors.Is(err, raft.ErrTimeout) {
			return nil, errNoQuorum
		}
		if err != nil {
			return nil, err
		}
		return n.admission(state, j)
	}
	if _, err := cluster.Members(ctx, true); err != nil {
		return nil, err
	}
	if err := sameMembers(cluster.State(), j); err != nil {
		return nil, fmt.Errorf("%w: %w", peer.ErrBarred, err)
	}
	if m, ok := member.MemberAt(cluster.State(), j.PeerURLs); ok {
		j.PeerURLs = m.PeerURLs // the system shard compares texts
	}
	err := cluster.JoinMember(ctx, j.PeerURLs, j.Instance, j.Version)
	for _, never := range []error{system.ErrNotMember, system.ErrFirstMember, system.ErrOldProgram, system.ErrVersion} {
		if errors.Is(err, never) {
			return nil, fmt.Errorf("%w: %w", peer.ErrBarred, err)
		}
	}
	if errors.Is(err, system.ErrInstance) {
		return nil, fmt.Errorf("%w: %s", peer.ErrBarred, member.OtherDirectory)
	}
	if err != nil {
		return nil, err
	}
	return n.admission(cluster.State(), j)
}

// admission encodes the response to a node that has joined.
func (n *Node) admission(state *system.State, j peer.Joining) ([]byte, error) {
	joined, _ := member.MemberAt(state, j.PeerURLs)
	if joined.Instance != j.Instance {
		return nil, system.ErrMembersChanged
	}
	id := n.dir.Identity()
	a := admission{
		Node: joined.ID, Replica: state.ReplicaOf(shardmap.SystemShard, joined.ID),
		Deployment: id.DeploymentID, Salt: id.Salt, ChecksAddresses: id.ChecksAddresses,
	}
	var err error
	if j.GuestKey == nil {
		a.Keyring, err = n.keyring.Seal(j.Proved)
	} else {
		var k datadir.Keyring
		k, err = n.keyring.ForGuest()
		a.setKeyring(k)
	}
	if err != nil {
		return nil, err
	}
	for _, m := range state.SortedNodes() {
		a.Nodes = append(a.Nodes, datadir.Member{ID: m.ID, Name: m.Name, PeerURLs: m.PeerURLs})
	}
	return json.Marshal(a)
}

// expects is peer.Config.Expects. It tells a stranger nothing about the members.
func (n *Node) expects(ctx context.Context, j peer.Joining) error {
	cluster := n.admitting.Load()
	if cluster == nil {
		return errNotYet
	}
	if _, err := cluster.Members(ctx, true); err != nil {
		return err
	}
	for _, m := range cluster.State().Nodes {
		if config.SameURLs(m.PeerURLs, j.PeerURLs) && !m.Started() && (m.Instance == "" || m.Instance == j.Instance) {
			_, err := n.keyring.ForGuest()
			return err
		}
	}
	return fmt.Errorf("%w: no unstarted member has the peer URLs %q; run etcdctl member add first, "+
		"after member remove if the node was a member with another data directory", peer.ErrBarred, j.PeerURLs)
}

var errNoQuorum = errors.New("its cluster has no quorum; start the other members, or run latchkey recover if their data is lost")

// errNotYet is returned where the system shard does not run yet.
var errNotYet = errors.New("the member is still starting")

// sameMembers compares what a node was told of the members with those that there are, as etcd does: peer URLs that differ may
// belong to another cluster.
func sameMembers(state *system.State, j peer.Joining) error {
	if len(j.Members) != len(state.Nodes) {
		return fmt.Errorf("%w: member count is unequal: %d in its --initial-cluster, %d in the cluster; run etcdctl member add first, then list all members", errMembersDiffer, len(j.Members), len(state.Nodes))
	}
	for _, m := range state.SortedNodes() {
		if !slices.ContainsFunc(j.Members, func(urls []string) bool { return config.SameURLs(urls, m.PeerURLs) }) {
			return fmt.Errorf("%w: its --initial-cluster does not list the member at %v", errMembersDiffer, m.PeerURLs)
		}
	}
	return nil
}

// errMembersDiffer has etcd's text.
var errMembersDiffer = errors.New("error validating peerURLs")

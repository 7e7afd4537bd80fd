package peer

import (
	"cmp"
	"errors"
	"fmt"
)

// The peer protocol is versioned. A node supports all versions from oldestProtocol to protocol, and
// two nodes use the newest that both support. So a version may be dropped only when nodes that
// support no later one no longer need to be admitted.
const (
	protocol       = 2
	oldestProtocol = 2
)

// versions is the range of protocol versions that a node supports.
type versions struct {
	// Protocol is the newest, and Oldest the oldest; 0 stands for the newest.
	Protocol int `json:"protocol"`
	Oldest   int `json:"oldest,omitempty"`
}

// supportedVersions are the versions that this node supports.
var supportedVersions = versions{protocol, oldestProtocol}

// common returns the newest version that both support, or 0 if there is none.
func (v versions) common(other versions) int {
	newest := min(v.Protocol, other.Protocol)
	if newest < v.oldest() || newest < other.oldest() {
		return 0
	}
	return newest
}

func (v versions) oldest() int { return cmp.Or(v.Oldest, v.Protocol) }

func (v versions) String() string {
	if v.oldest() == v.Protocol {
		return fmt.Sprintf("version %d", v.Protocol)
	}
	return fmt.Sprintf("versions %d to %d", v.oldest(), v.Protocol)
}

// purpose says what a stream carries.
type purpose string

const (
	carriesCalls    purpose = "calls"
	carriesMessages purpose = "messages"
	carriesSnapshot purpose = "snapshot"
	// asksToJoin carries nothing after the handshake, which contains the request and its response
	// (join.go).
	asksToJoin purpose = "join"
)

// Hello describes a node to a peer that has proved that it knows the cluster's secret.
type Hello struct {
	// Cluster is the cluster's id, 0 while the node does not know it.
	Cluster uint64 `json:"cluster,omitempty"`
	// Node is the node's ID, and DataDirID its data directory ID.
	Node      uint64 `json:"node"`
	DataDirID string `json:"instance"`
	// Process is a random ID of the mesh, which distinguishes processes of the same node.
	Process string `json:"process,omitempty"`
	// Membership is the zero value if the node does not send it.
	Membership
}

// Membership is a node's view of the membership, for a peer whose view may be older.
type Membership struct {
	// Version counts the membership changes that the node knows.
	Version uint64 `json:"members,omitempty"`
	// URLs are its peer URLs.
	URLs []string `json:"urls,omitempty"`
	// Zone is its failure domain, if it has one.
	Zone string `json:"zone,omitempty"`
	// PeerDataDirID is the data directory ID that the node has on record for the recipient, or empty if it
	// has none.
	PeerDataDirID string `json:"other,omitempty"`
	// Initial is a digest of the cluster's initial members. It is 0 for a node that joined, or runs
	// an old release.
	Initial uint64 `json:"initial,omitempty"`
	// FoundingVersion is the highest version at which the node would create a cluster. It is 0 if an old release sends none.
	FoundingVersion uint32 `json:"founding_version,omitempty"`
	// Held says that the node must not create a cluster yet: it was refused at an earlier start, or waits for all its peers.
	Held bool `json:"held,omitempty"`
	// Veto is the node's reason to forbid the creation of an empty cluster. Held is then set too.
	Veto string `json:"veto,omitempty"`
	// ClockAbove is that of the node's datadir.Predecessor.
	ClockAbove int64 `json:"clock_above,omitempty"`
	// ChecksAddresses says that the node's cluster enforces the address check by default.
	ChecksAddresses bool `json:"checks_addresses,omitempty"`
}

// greeting says what a connection is for.
type greeting struct {
	Hello
	// To is the node that the caller expects to reach.
	To      uint64  `json:"-"`
	Purpose purpose `json:"purpose"`
	// Host is the Raft host whose frames the stream carries.
	Host string `json:"host,omitempty"`
	// Join is the request of a node that is not a member yet.
	Join *Joining `json:"join,omitempty"`
	// Probe says that the connection ends after the handshake.
	Probe bool `json:"probe,omitempty"`
	// seen, if not nil, receives the called node's ID and decision (probe.go).
	seen *decision
	// uncached makes the connection fail if DNS does.
	uncached bool
	// key is the one that the caller has proved. The called side sets it.
	key Key
}

// decision is the response to a greeting.
type decision struct {
	Hello
	// Refused is empty if the caller is admitted.
	Refused RefusalKind `json:"refused,omitempty"`
	Text    string      `json:"text,omitempty"`
	// Admission is the response to a join request.
	Admission []byte `json:"admission,omitempty"`
	// key is the one that the called node has proved. The caller sets it.
	key Key
}

// anotherToken is the refusal text for a node that does not know the cluster's secret.
const anotherToken = "it was started with a different --initial-cluster-token, or the two nodes were not both restored " +
	"from the same backup with the same flags, or the data directory of one is empty or from another cluster"

// wrongNode returns the refusal text for a caller that has reached another node than it expected.
func wrongNode(want, found uint64) string {
	return fmt.Sprintf("it expected node %x at this address, but this is node %x; check the peer URLs", want, found)
}

// hello returns this node's current Hello for a peer.
func (m *Mesh) hello(other uint64) Hello {
	h := Hello{Cluster: m.cfg.ClusterID(), Node: m.cfg.Node, DataDirID: m.cfg.DataDirID, Process: m.process}
	if m.cfg.Membership != nil {
		h.Membership = m.cfg.Membership(other)
	}
	return h
}

func refuse(kind RefusalKind, format string, args ...any) *decision {
	return &decision{Refused: kind, Text: fmt.Sprintf(format, args...)}
}

// checkOpening returns the refusal of a caller that is not authenticated yet, or nil if it may
// continue.
func (m *Mesh) checkOpening(o *opening) *decision {
	if supportedVersions.common(o.versions) == 0 {
		return refuse(RefusedOther, "it supports %v of the peer protocol, this node supports %v", o.versions, supportedVersions)
	}
	return nil
}

// checkGreeting returns the refusal of an authenticated caller's greeting, or nil to admit it. Probe
// depends on the order of the checks.
func (m *Mesh) checkGreeting(o *opening, g *greeting) *decision {
	cluster := m.cfg.ClusterID()
	switch {
	case g.Purpose == asksToJoin:
		return m.checkJoining(o, g)
	case g.Cluster != 0 && cluster != 0 && g.Cluster != cluster:
		return refuse(RefusedCluster, "it belongs to cluster %x, this node to cluster %x", g.Cluster, cluster)
	case o.To != m.cfg.Node:
		return refuse(RefusedOther, "%s", wrongNode(o.To, m.cfg.Node))
	case g.Node != o.Node:
		return refuse(RefusedOther, "it identifies as both node %x and node %x", o.Node, g.Node)
	case g.Node == m.cfg.Node:
		return m.checkSelf(g)
	}
	if err := m.cfg.Admit(g.Hello); err != nil {
		return refuse(kindOf(err), "%v", err)
	}
	return m.checkPurpose(g)
}

// kindOf returns the kind of a refusal.
func kindOf(err error) RefusalKind {
	switch {
	case errors.Is(err, ErrRemoved):
		return RefusedRemoved
	case errors.Is(err, ErrBarred):
		return RefusedBarred
	}
	return RefusedOther
}

// checkPurpose returns a refusal if this node cannot serve the greeting's type of stream, or nil.
func (m *Mesh) checkPurpose(g *greeting) *decision {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch g.Purpose {
	case carriesCalls:
		return nil
	case carriesMessages, carriesSnapshot:
		if m.wires[g.Host] == nil {
			return refuse(RefusedOther, "Raft host %q has not started yet", g.Host)
		}
		return nil
	case asksToJoin: // checked earlier
	}
	return refuse(RefusedOther, "unknown stream purpose %q", g.Purpose)
}

// checkDecision checks the authenticated decision of the node that was dialed.
func (m *Mesh) checkDecision(node uint64, v *decision) error {
	if v.Refused != "" {
		return &RefusedError{Node: node, Kind: v.Refused, Text: v.Text, Proved: true}
	}
	if v.Node != node {
		return fmt.Errorf("%w: node %x identifies as node %x", errStream, node, v.Node)
	}
	if err := m.cfg.Admit(v.Hello); err != nil {
		return fmt.Errorf("node %x is not admitted: %w", node, err)
	}
	return nil
}

package peer

import (
	"context"
	"errors"
	"fmt"
	"net"
)

// Joining is the request of a node that wants to become a member. The node has no ID yet.
type Joining struct {
	// PeerURLs are the node's peer URLs. They identify the member that it wants to become.
	PeerURLs []string `json:"peer_urls"`
	// DataDirID is its data directory ID, and Version the highest cluster version that it supports.
	DataDirID string `json:"instance"`
	Version   uint32 `json:"version"`
	// Members are the peer URLs of each member in its configuration, including itself.
	Members [][]string `json:"members"`
	// Name is set if the node asks to be added automatically.
	Name string `json:"name,omitempty"`
	// Repair is set instead of Name by a node with damaged data.
	Repair *Repair `json:"repair,omitempty"`
	// Status requests Config.Status instead of an admission.
	Status bool `json:"status,omitempty"`

	// Remote is the caller's address, and Proved the join secret that it has proved. The called node sets both.
	Remote string `json:"-"`
	Proved string `json:"-"`

	// GuestKey is the public key of a node without the token (guest.go).
	GuestKey []byte `json:"guest_key,omitempty"`
	// admission receives the member's response.
	admission []byte
}

// Repair describes a node that asks to replace its own member.
type Repair struct {
	// Name is empty in an inquiry.
	Name string `json:"name"`
	// Cluster is the cluster of its data, or 0 if that is unknown.
	Cluster uint64 `json:"cluster,string"`
}

// IsInquiry reports whether the node only asks for the outcome of an earlier request. r may be nil.
func (r *Repair) IsInquiry() bool { return r != nil && r.Name == "" }

// Join asks the member at urls to admit this node, which has no ID and no mesh yet. It returns the member's response
// and Hello. The error wraps a RefusedError if the member has rejected the request.
func Join(ctx context.Context, cfg Config, urls []string, j Joining) (admission []byte, member Hello, err error) {
	cfg.Node, cfg.DataDirID = 0, j.DataDirID
	cfg.ClusterID = func() uint64 { return 0 }
	cfg.URLs = func(uint64) []string { return urls }
	m := New(cfg)
	defer m.Close()
	var seen decision
	ch, err := m.open(ctx, greeting{Purpose: asksToJoin, Join: &j, seen: &seen})
	if err != nil && j.Status {
		return nil, Hello{}, fmt.Errorf("request its status: %w", err)
	}
	if err != nil {
		return nil, Hello{}, fmt.Errorf("request to join: %w", err)
	}
	ch.close()
	return j.admission, seen.Hello, nil
}

// serveJoin responds to a join or status request.
func (m *Mesh) serveJoin(ctx context.Context, conn net.Conn, g *greeting, join func(context.Context, Joining) ([]byte, error)) ([]byte, error) {
	j := *g.Join
	if j.Status {
		return m.cfg.Status()
	}
	j.Remote, j.Proved = fmt.Sprint(conn.RemoteAddr()), string(g.key.Join)
	return join(ctx, j)
}

// checkJoining returns the refusal of a join or status request, or nil if it may be served.
func (m *Mesh) checkJoining(o *opening, g *greeting) *decision {
	switch status := g.Join != nil && g.Join.Status; {
	case g.key.PublicJoin && !m.cfg.Certifies:
		return refuse(RefusedOther, "the cluster token is public, so automatic joining requires a peer certificate; "+
			"or run etcdctl member add, and start the node with the current release and --initial-cluster-state=existing")
	case status && (m.cfg.Status == nil || o.Guest):
		return refuse(RefusedOther, "a status request needs the token, and --initial-cluster-state=auto on both nodes")
	case !status && (m.cfg.Join == nil || m.cfg.ClusterID() == 0):
		return refuse(RefusedOther, "%v", errNoCluster)
	case g.Join == nil || o.Node != 0 || o.To != 0 || g.Node != 0 || o.Guest != (g.Join.GuestKey != nil):
		return refuse(RefusedOther, "it requested to join but is already a member")
	}
	return nil
}

var errNoCluster = errors.New("this node's cluster has not formed yet")

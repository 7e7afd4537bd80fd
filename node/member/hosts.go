package member

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"strings"
	"sync"

	"github.com/latchkey-db/latchkey/internal/peer"
	"github.com/latchkey-db/latchkey/internal/peer/relay"
	"github.com/latchkey-db/latchkey/internal/raft"
)

// The names of a node's Raft hosts.
const (
	systemHost = "system"
	dataHost   = "data"
)

// Open opens the Raft hosts on a network, which belongs to the member from then on.
func (m *Member) Open(network peer.Network) (err error) {
	id := m.c.Identity()
	m.Network, m.restarted, m.syncer = network, id.Whole, raft.NewSyncer(m.c.Storage.DB)
	if !m.c.Hooks.DirectLinks {
		credential := func(node uint64) uint64 { return m.Roster.credential(m.Roster.State(), node) }
		m.relay = relay.New(network, relay.Config{Self: id.NodeID, Credential: credential, Election: m.c.Election, Log: m.log})
		m.Network = m.relay
	}
	open := func(name string, logs uint64) (*raft.Host, error) {
		c := m.c.Storage
		c.Dir, c.Made, c.LogShards, c.DeploymentID = m.c.RaftDir(name), id.Whole, logs, id.DeploymentID
		c.Name, c.Address, c.NodeHostID = name, name, HostID(name, id.NodeID)
		// The wire addresses hosts by their NodeHostIDs.
		c.Resolve = func(target string) (string, bool) { return target, true }
		c.Tick, c.HeartbeatTicks, c.ElectionTicks = m.c.Tick, uint64(m.c.Heartbeat/m.c.Tick), uint64(m.c.Election/m.c.Tick)
		c.Syncer, c.LogWrites, c.Log = m.syncer, &m.logWrites, m.log
		c.Wire = &wire{m.Network.HostWire(name), &hosts{name: name, nodes: m.Roster.reachable}, m.Placement.Elector.Heard, m.diskStuck, m.c.Hooks.Frame}
		if name == dataHost && c.Budget != nil { // the node cannot serve without its system replica
			c.AdmitEntries = c.Budget.AdmitEntries
		}
		return raft.OpenHost(c)
	}
	if m.SystemHost, err = open(systemHost, 1); err != nil {
		return err
	}
	m.DataHost, err = open(dataHost, id.LogShards)
	return err
}

// HostID returns the NodeHostID of a node's host. It is a UUID derived from the node ID, so that addresses may change.
func HostID(host string, nodeID uint64) string {
	sum := sha256.Sum256(binary.BigEndian.AppendUint64([]byte("nodehost "+host+" "), nodeID))
	sum[6] = sum[6]&0x0f | 0x80 // version 8: made by a rule of our own
	sum[8] = sum[8]&0x3f | 0x80
	h := hex.EncodeToString(sum[:16])
	return strings.Join([]string{h[:8], h[8:12], h[12:16], h[16:20], h[20:]}, "-")
}

// targets returns the NodeHostIDs of members on hosts of a name.
func targets(name string, members map[uint64]uint64) map[uint64]string {
	ids := make(map[uint64]string, len(members))
	for replica, node := range members {
		ids[replica] = HostID(name, node)
	}
	return ids
}

// wire adapts a mesh's wire to raft.Wire, which addresses hosts by NodeHostID.
type wire struct {
	peer.HostWire
	// hosts are the hosts of the wire's name.
	hosts *hosts
	// heard is called with the sender of each message.
	heard func(node uint64)
	// stuck says whether this node's disk hangs.
	stuck func() bool
	hook  func(frame []byte) []byte
}

var _ raft.Wire = (*wire)(nil)

// hosts names the hosts of one name, which follow from their nodes.
type hosts struct {
	name string
	// known caches the NodeHostIDs, by node.
	known sync.Map
	// nodes returns the members.
	nodes func() []uint64
}

// of returns the NodeHostID of a node's host.
func (h *hosts) of(node uint64) string {
	known, ok := h.known.Load(node)
	if !ok {
		known, _ = h.known.LoadOrStore(node, HostID(h.name, node))
	}
	id, _ := known.(string)
	return id
}

// node returns the member that a host is of, 0 for none.
func (h *hosts) node(id string) uint64 {
	for _, node := range h.nodes() {
		if h.of(node) == id {
			return node
		}
	}
	return 0
}

// Listen passes incoming messages and snapshot chunks to the callbacks.
func (w *wire) Listen(message func(from string, frame []byte), chunk func(from string, frame []byte) bool) {
	w.HostWire.Listen(
		func(from uint64, frame []byte) {
			w.heard(from)
			message(w.hosts.of(from), frame)
		},
		func(from uint64, frame []byte) bool { return chunk(w.hosts.of(from), frame) },
	)
}

// Connect opens a stream of messages.
func (w *wire) Connect(ctx context.Context, host string) (raft.WireConn, error) {
	s, err := w.HostWire.Connect(ctx, w.hosts.node(host))
	if err != nil {
		return nil, err
	}
	return quietConn{s, w.stuck, w.hook}, nil
}

// quietConn drops outgoing messages while this node's disk hangs, so that its shards elect other leaders. The node would
// otherwise keep leading a shard that has nothing to write, without serving it.
type quietConn struct {
	raft.WireConn

	stuck func() bool
	hook  func(frame []byte) []byte
}

// Send sends a frame, or drops it.
func (c quietConn) Send(frame []byte) error {
	if c.stuck() {
		return nil
	}
	return c.WireConn.Send(hooked(c.hook, frame))
}

// ConnectSnapshot opens a stream for a snapshot.
func (w *wire) ConnectSnapshot(ctx context.Context, host string) (raft.WireConn, error) {
	s, err := w.HostWire.ConnectSnapshot(ctx, w.hosts.node(host))
	if err != nil {
		return nil, err
	}
	return s, nil
}

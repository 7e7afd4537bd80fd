package peer

import (
	"errors"
	"fmt"
)

var (
	// ErrUnsent is returned for a call that the other node has not run and never will.
	ErrUnsent = errors.New("peer: the call was not sent")
	// ErrLost is returned for a call whose outcome is unknown: the other node may have run it, or may
	// still do so.
	ErrLost = errors.New("peer: the call was lost")
	// ErrTooLarge is returned for a request that does not fit into a message.
	ErrTooLarge = errors.New("peer: the request is too large")
	// ErrBarred is wrapped by Config.Admit if retrying cannot get the node admitted.
	ErrBarred = errors.New("peer: the node is not admitted")
	// ErrRemoved is wrapped by Config.Admit for a node that was removed from the cluster. The text is
	// etcd's.
	ErrRemoved = errors.New("the member has been permanently removed from the cluster")

	errClosed      = errors.New("closed")
	errSilent      = errors.New("the peer is not responding")
	errSlow        = errors.New("handshake timed out")
	errNoListener  = errors.New("no process is listening at the peer address")
	errUnknown     = errors.New("the peer has no known address")
	errStream      = errors.New("malformed message")
	errNoTLS       = errors.New("this node was started without peer certificates")
	errProtocol    = errors.New("the peer uses a different protocol")
	errNotAdmitted = errors.New("the peer was rejected")
	errKeyDropped  = errors.New("the cluster token has changed")
	errChunk       = errors.New("the peer rejected the snapshot")
)

// RefusalKind says why a node was rejected.
type RefusalKind string

// The kinds of refusals. Their values are part of the peer protocol.
const (
	// RefusedCluster is for a node of another cluster.
	RefusedCluster RefusalKind = "cluster"
	// RefusedBarred is for a node that retrying cannot get admitted.
	RefusedBarred RefusalKind = "barred"
	// RefusedRemoved is for a node that was removed from the cluster.
	RefusedRemoved RefusalKind = "removed"
	// RefusedAddress is for a node whose certificate does not name the address that it connects from. A new
	// certificate or DNS record can fix that, and it says nothing about membership.
	RefusedAddress RefusalKind = "address"
	// RefusedDuplicate is for a process while another one responds as the same member.
	RefusedDuplicate RefusalKind = "duplicate"
	// RefusedOther is for any other reason, which may be temporary.
	RefusedOther RefusalKind = "other"
)

// RefusedError reports that another node has rejected this one.
type RefusedError struct {
	// Node is the node that was dialed.
	Node uint64
	// Kind lets the caller decide whether to act or to wait and retry.
	Kind RefusalKind
	// Text is the other node's explanation, for people.
	Text string
	// Proved says that the rejecting node has proved that it knows the cluster's secret. Otherwise
	// the refusal may come from anyone.
	Proved bool
}

// Error names the rejecting node and its reason.
func (e *RefusedError) Error() string {
	if e.Node == 0 { // a joining node does not know the members' IDs
		return "a member rejected this node: " + e.Text
	}
	return fmt.Sprintf("node %x rejected this node: %s", e.Node, e.Text)
}

// Is matches ErrRemoved if the node was rejected as a removed member.
func (e *RefusedError) Is(target error) bool { return target == ErrRemoved && e.Kind == RefusedRemoved }

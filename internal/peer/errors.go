package peer

import (
	"errors"
	"fmt"
)

var (
	// ErrUnsent is returned for a call that the other node certainly does not carry out.
	ErrUnsent = errors.New("peer: the call was not sent")
	// ErrLost is returned for a call that the other node may carry out, or may have.
	ErrLost = errors.New("peer: the call was lost")
	// ErrTooLarge is returned for a request that no message can hold.
	ErrTooLarge = errors.New("peer: the request is too large")
	// ErrBarred is what Config.Admit wraps for a node that will never be admitted as it is.
	ErrBarred = errors.New("peer: the node is not admitted")
	// ErrRemoved is what Config.Admit wraps for a node that was removed from the cluster. The text is etcd's.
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

// RefusalKind says why a node was not let in.
type RefusalKind string

// The kinds of refusals. They are spoken between versions.
const (
	// RefusedCluster is for a node of another cluster.
	RefusedCluster RefusalKind = "cluster"
	// RefusedBarred is for a node that will never be admitted as it is.
	RefusedBarred RefusalKind = "barred"
	// RefusedRemoved is for a node that was removed from the cluster.
	RefusedRemoved RefusalKind = "removed"
	// RefusedAddress is for a node whose certificate does not name the address that it connects from. A new
	// certificate or DNS record can fix that, and it says nothing about membership.
	RefusedAddress RefusalKind = "address"
	// RefusedDuplicate is for a process while another one responds as the same member.
	RefusedDuplicate RefusalKind = "duplicate"
	// RefusedOther is for anything else, which may pass.
	RefusedOther RefusalKind = "other"
)

// RefusedError is what another node answers that does not let this one in.
type RefusedError struct {
	// Node is the node that was to be reached.
	Node uint64
	// Kind tells what to do from what to wait for.
	Kind RefusalKind
	// Text is the other node's, for people.
	Text string
	// Proved says that who refused has proved to know the cluster's secret. Anybody may be the
	// one who has not.
	Proved bool
}

// Error says who refused and why.
func (e *RefusedError) Error() string {
	if e.Node == 0 { // a joining node does not know the members' IDs
		return "a member rejected this node: " + e.Text
	}
	return fmt.Sprintf("node %x rejected this node: %s", e.Node, e.Text)
}

// Is matches ErrRemoved if the node was rejected as a removed member.
func (e *RefusedError) Is(target error) bool { return target == ErrRemoved && e.Kind == RefusedRemoved }

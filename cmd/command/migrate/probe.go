package migrate

import (
	"context"
	"errors"
	"net"
)

// Port is the result of an attempt to connect to a member.
type Port int

// The states of a port.
const (
	// Open means that the member, or a proxy in front of it, accepts connections.
	Open Port = iota
	// Unreachable covers timeouts, missing routes and unknown names. The member may be running beyond a partition.
	Unreachable
	// Closed means that the member's host refuses connections.
	Closed
)

// Probe tries to connect to a host and port.
func Probe(ctx context.Context, address string) Port {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	switch {
	case err == nil:
		_ = conn.Close() // it was not used
		return Open
	case errors.Is(err, errRefused):
		return Closed
	default:
		return Unreachable
	}
}

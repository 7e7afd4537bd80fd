package dev

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
)

const (
	// Free ports are chosen below the usual ephemeral ranges, so that no outgoing connection takes a
	// node's port while the node is down.
	firstFreePort, lastFreePort = 10_000, 19_000
	freePortAttempts            = 100
)

// reservation keeps other runs of latchkey dev from picking a cluster's ports while a node is not listening.
// It binds the UDP ports with the same numbers, which the system releases however the process ends.
type reservation []net.PacketConn

func (r reservation) release() {
	for _, socket := range r {
		_ = socket.Close() // it sent nothing
	}
}

// withFreePorts checks that the layout's ports are free. If Port is 0, it picks and reserves them.
func (l Layout) withFreePorts(ctx context.Context) (_ Layout, reserved reservation, err error) {
	if l.Port != 0 {
		return l, nil, l.checkPorts(ctx)
	}
	for range freePortAttempts {
		l.Port = firstFreePort + rand.IntN(lastFreePort-firstFreePort)
		if reserved, err = l.reservePorts(ctx); err == nil {
			break
		}
	}
	return l, reserved, err
}

// reservePorts checks the ports only after it has reserved them, because a check briefly occupies each one.
func (l Layout) reservePorts(ctx context.Context) (reservation, error) {
	var reserved reservation
	for port := l.Port; port <= l.lastPort(); port++ {
		socket, err := new(net.ListenConfig).ListenPacket(ctx, "udp", loopback(port))
		if err != nil {
			reserved.release()
			return nil, fmt.Errorf("reserve port %d: %w", port, err)
		}
		reserved = append(reserved, socket)
	}
	if err := l.checkPorts(ctx); err != nil {
		reserved.release()
		return nil, err
	}
	return reserved, nil
}

func (l Layout) checkPorts(ctx context.Context) error {
	for port := l.Port; port <= l.lastPort(); port++ {
		listener, err := new(net.ListenConfig).Listen(ctx, "tcp", loopback(port))
		if err != nil {
			return fmt.Errorf("the cluster needs ports %d to %d, but port %d is not available (%w)", l.Port, l.lastPort(), port, err)
		}
		_ = listener.Close() // it accepted nothing
	}
	return nil
}

func (l Layout) lastPort() int { return l.Port + 2*l.Nodes - 1 }

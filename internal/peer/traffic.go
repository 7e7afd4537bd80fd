package peer

import "time"

// Traffic observes the traffic between this node and a peer. Its methods must not block. Byte
// counts cover only the messages, without framing and TLS.
type Traffic interface {
	// Sent reports bytes written to a stream, and Received bytes read from one.
	Sent(bytes int)
	Received(bytes int)
	// SendFailed reports a stream to the node that could not be opened, or broke.
	SendFailed()
	// ConnectFailing reports whether new connections to the node fail although an existing one works.
	ConnectFailing(failing bool)
	// RoundTrip reports the round-trip time of a ping.
	RoundTrip(took time.Duration)
}

// pingInterval is the time between two pings on a stream of calls.
const pingInterval = 3 * time.Second

// uncounted is a Traffic that ignores everything.
type uncounted struct{}

var _ Traffic = uncounted{}

// Sent does nothing.
func (uncounted) Sent(int) {}

// Received does nothing.
func (uncounted) Received(int) {}

// SendFailed does nothing.
func (uncounted) SendFailed() {}

// ConnectFailing does nothing.
func (uncounted) ConnectFailing(bool) {}

// RoundTrip does nothing.
func (uncounted) RoundTrip(time.Duration) {}

package peer

import (
	"context"
	"net"
	"syscall"
	"testing"
	"time"
)

// unheard returns an address that drops SYN packets, like a failed link: nothing accepts
// connections, and the backlog is full.
func unheard(t *testing.T) string {
	t.Helper()
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { syscall.Close(fd) })
	if err := syscall.Bind(fd, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Listen(fd, 0); err != nil {
		t.Fatal(err)
	}
	at, err := syscall.Getsockname(fd)
	if err != nil {
		t.Fatal(err)
	}
	address := (&net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: at.(*syscall.SockaddrInet4).Port}).String()
	for range 16 {
		conn, err := net.DialTimeout("tcp", address, 500*time.Millisecond)
		if err != nil {
			return address
		}
		t.Cleanup(func() { conn.Close() })
	}
	t.Fatal("the queue does not fill")
	return ""
}

// A dial over a failed link ends before the peer counts as silent. A new dial succeeds as soon as
// the link is back, whereas the kernel retransmits an old one's SYN at ever longer intervals.
func TestConnectionIsTriedAnew(t *testing.T) {
	c := Config{Timeout: 5 * time.Second}
	m := &Mesh{cfg: c}
	address := unheard(t)
	silent, cancel := context.WithTimeout(t.Context(), c.Timeout)
	defer cancel()
	if conn, err := m.dialAny(silent, "tcp", []string{address}); err == nil {
		conn.Close()
		t.Fatal("connected; the run shows nothing")
	}
	if silent.Err() != nil {
		t.Error("one attempt takes as long as a silent node is waited for")
	}
}

func TestSilentAddressIsSkipped(t *testing.T) {
	t.Parallel()
	n := start(t, nil)
	ctx, cancel := context.WithTimeout(t.Context(), n.meshes[1].cfg.dialing()/2)
	defer cancel()
	conn, err := n.meshes[1].dialAny(ctx, "tcp", []string{unheard(t), n.doors[2].Addr().String()})
	if err != nil {
		t.Fatal(err)
	}
	conn.Close()
}

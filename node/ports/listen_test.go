package ports

import (
	"net"
	"syscall"
	"testing"

	"github.com/latchkey-db/latchkey/node/config"
)

// A listener that stops accepting hides new connections from the budget, which could make room for them.
func TestClientListenersHaveNoLimitOfTheirOwn(t *testing.T) {
	c, err := config.Parse([]string{"--listen-client-urls", "http://127.0.0.1:0", "--advertise-client-urls", "http://127.0.0.1:1"}, nil)
	check(t, err)
	listeners, err := ListenClients(c)
	check(t, err)
	l := listeners[0]
	defer l.Close()
	client, err := net.Dial("tcp", l.Addr().String())
	check(t, err)
	defer client.Close()
	accepted, err := l.Accept()
	check(t, err)
	defer accepted.Close()
	if _, ok := accepted.(syscall.Conn); !ok {
		t.Errorf("the listener wraps its sockets in %T", accepted)
	}
}

package node

import (
	"errors"
	"fmt"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/latchkey-db/latchkey/node/config"
	"github.com/latchkey-db/latchkey/node/ports"
)

// checkListeners checks that the node could listen on each URL after the old server has stopped.
func (v *validation) checkListeners() {
	c := v.config
	var taken []*net.TCPAddr
	for _, u := range slices.Concat(c.ListenClientURLs, c.ListenHTTPURLs, c.ListenMetricsURLs, c.ListenPeerURLs) {
		var err error
		switch host := u.Hostname(); {
		case ports.IsSocket(u):
			err = checkSocket(u.Host + u.Path)
		case host == "localhost" || net.ParseIP(host) != nil: // the parser has rejected other hosts
			taken, err = v.checkPort(u, taken)
		}
		if err != nil {
			v.add(SeverityError, fmt.Errorf("%w on %s: %w", ErrListen, u.String(), err))
		}
	}
}

// checkPort opens and closes a TCP listener. taken has the node's earlier addresses, and is returned with this one.
func (v *validation) checkPort(u url.URL, taken []*net.TCPAddr) ([]*net.TCPAddr, error) {
	addr, err := net.ResolveTCPAddr("tcp", u.Host)
	if err != nil {
		return taken, err
	}
	for _, other := range taken {
		overlap := other.IP.Equal(addr.IP) || other.IP.IsUnspecified() || addr.IP.IsUnspecified()
		if overlap && other.Port == addr.Port && addr.Port != 0 && !v.config.ReusePort {
			return taken, fmt.Errorf("the node also listens on %s; give each URL its own port", other)
		}
	}
	l, err := ports.Listen(&config.Config{}, u) // with SO_REUSEPORT, it would take connections from the old server
	switch {
	case err == nil:
		err = l.Close()
	case errors.Is(err, errAddressInUse):
		v.add(SeverityNote, fmt.Errorf("%s is in use; it must be free when the node starts", u.Host))
		err = nil
	}
	return append(taken, addr), err
}

// checkSocket does not listen, because that would replace the old server's socket file.
func checkSocket(path string) error {
	if most := len(syscall.RawSockaddrUnix{}.Path) - 1; len(path) > most {
		return fmt.Errorf("the socket path is longer than %d bytes", most)
	}
	if _, err := os.Stat(filepath.Dir(path)); err != nil {
		return err
	}
	return checkCreatable(filepath.Dir(path))
}

package api

import (
	"crypto/tls"
	"errors"
	"net"
	"os"
	"syscall"
	"testing"
)

// failingListener returns its errors in turn, and then net.ErrClosed.
type failingListener struct {
	net.Listener
	errs []error
}

func (l *failingListener) Accept() (net.Conn, error) {
	if len(l.errs) == 0 {
		return nil, net.ErrClosed
	}
	err := l.errs[0]
	l.errs = l.errs[1:]
	return nil, &net.OpError{Op: "accept", Err: os.NewSyscallError("accept", err)}
}

func TestPortsOutliveFailedAccepts(t *testing.T) {
	r := start(t, nil)
	serveTLS := func(l net.Listener, t Traffic) error { return r.server.ServeTLS(l, t, &tls.Config{}) }
	for name, serve := range map[string]func(net.Listener, Traffic) error{"plain": r.server.Serve, "TLS": serveTLS} {
		for _, traffic := range []Traffic{AllTraffic, GRPCTraffic, HTTPTraffic, MetricsTraffic} {
			l, err := net.Listen("tcp", "127.0.0.1:0")
			check(t, err)
			err = serve(&failingListener{l, []error{syscall.EMFILE, syscall.ENOBUFS, syscall.EPROTO}}, traffic)
			if !errors.Is(err, net.ErrClosed) {
				t.Errorf("%s, traffic %d: %v", name, traffic, err)
			}
		}
	}
}

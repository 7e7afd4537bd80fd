// Package accept keeps a port open after a failed accept.
package accept

import (
	"errors"
	"log/slog"
	"net"
	"sync"
	"syscall"
	"time"

	"golang.org/x/time/rate"

	"github.com/latchkey-db/latchkey/internal/base/timing"
)

const (
	// The pause between two attempts doubles from firstPause to maxPause.
	firstPause, maxPause = 5 * time.Millisecond, 250 * time.Millisecond
	// logInterval limits a listener's log of failures.
	logInterval = 10 * time.Second
)

// Retrying returns a listener whose Accept logs and retries transient failures, such as a lack of file descriptors
// or memory. Depending on the error, gRPC, net/http and cmux would stop serving or retry without a pause.
func Retrying(l net.Listener, log *slog.Logger) net.Listener {
	return &retrying{Listener: l, log: log, logged: rate.Sometimes{Interval: logInterval}, closed: make(chan struct{})}
}

type retrying struct {
	net.Listener

	log     *slog.Logger
	logged  rate.Sometimes
	closing sync.Once
	closed  chan struct{}
}

// Accept waits for the next connection.
func (l *retrying) Accept() (net.Conn, error) {
	backoff := timing.Backoff{First: firstPause, Max: maxPause}
	for {
		conn, err := l.Listener.Accept()
		if !transient(err) {
			return conn, err
		}
		l.logged.Do(func() {
			l.log.Error("cannot accept a connection; retrying", slog.Any("address", l.Addr()), slog.Any("error", err))
		})
		select {
		case <-time.After(backoff.Next()):
		case <-l.closed:
			return nil, net.ErrClosed
		}
	}
}

// Close closes the listener and ends the retries.
func (l *retrying) Close() error {
	l.closing.Do(func() { close(l.closed) })
	return l.Listener.Close()
}

// transient reports whether err is a system error that leaves the listening socket usable.
func transient(err error) bool {
	var errno syscall.Errno
	return errors.As(err, &errno) && errno != syscall.EBADF && errno != syscall.EINVAL && errno != syscall.ENOTSOCK
}

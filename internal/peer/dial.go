package peer

import (
	"context"
	"errors"
	"fmt"
	"net"
	"syscall"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/lifetime"
)

// channel is the caller's end of a stream that was admitted.
type channel struct {
	*stream

	// process is the other side's Hello.Process.
	process string
	// life is canceled when the stream ends, with the reason as its cause. It runs the heartbeats.
	life *lifetime.Lifetime
	// silence fires when the other side has sent nothing for too long.
	silence *time.Timer
	// unhook detaches the stream from the mesh's context.
	unhook func() bool
}

// open opens a stream to a node. ctx bounds the stream's life. It returns errNoListener if all of
// the node's URLs refuse the connection.
func (m *Mesh) open(ctx context.Context, g greeting) (*channel, error) {
	urls := m.cfg.URLs(g.To)
	if len(urls) == 0 {
		return nil, errUnknown
	}
	var errs error
	nobody := true
	for _, u := range urls {
		ch, err := m.openAt(ctx, u, g)
		if err == nil {
			return ch, nil
		}
		nobody = nobody && errors.Is(err, syscall.ECONNREFUSED)
		errs = errors.Join(errs, fmt.Errorf("%s: %w", u, err))
		if ctx.Err() != nil || m.life.Context().Err() != nil {
			return nil, errClosed
		}
	}
	m.cfg.Traffic(g.To).SendFailed()
	if nobody {
		errs = fmt.Errorf("%w: %w", errNoListener, errs)
	}
	return nil, errs
}

// openAt opens a stream to a node at one of its URLs.
func (m *Mesh) openAt(ctx context.Context, u string, g greeting) (*channel, error) {
	e, err := m.resolve(ctx, u, g.uncached)
	if err != nil {
		return nil, err
	}
	ch := &channel{life: lifetime.New(ctx)}
	ch.unhook = context.AfterFunc(m.life.Context(), func() { ch.life.Cancel(errClosed) })
	ch.silence = time.AfterFunc(m.cfg.handshake(), func() { ch.life.Cancel(errSlow) })
	err = withAdvice(m.connect(ch, e, g))
	if err != nil && ch.life.Context().Err() != nil {
		err = context.Cause(ch.life.Context())
	}
	if err == nil && !ch.silence.Stop() {
		err = errSlow
	}
	if err != nil {
		ch.close()
		return nil, err
	}
	ch.watchSilence()
	ch.life.Go(ch.beat)
	return ch, nil
}

// watchSilence ends the stream when no byte has arrived for the timeout.
func (ch *channel) watchSilence() {
	ch.silence = time.AfterFunc(ch.timeout, func() { ch.life.Cancel(errSilent) })
	ch.extend = func() { ch.silence.Reset(ch.timeout) }
}

// connect dials a new connection and runs the handshake.
func (m *Mesh) connect(ch *channel, e endpoint, g greeting) error {
	conn, err := m.dial(ch.life.Context(), e)
	if err != nil {
		return fmt.Errorf("dial: %w", err)
	}
	ch.stream = m.stream(conn, g.To)
	if g.seen == nil {
		g.seen = new(decision)
	}
	release := bound(ch.life.Context(), conn)
	if err := m.call(conn, g); err != nil {
		release()
		return err
	}
	if !release() {
		return errSlow
	}
	ch.process = g.seen.Process
	unhook := context.AfterFunc(g.seen.key.Valid, func() { ch.life.Cancel(errKeyDropped) })
	context.AfterFunc(ch.life.Context(), func() {
		unhook()
		_ = conn.Close()
	})
	return nil
}

// dial opens a connection to a peer.
func (m *Mesh) dial(ctx context.Context, e endpoint) (net.Conn, error) {
	u := e.url
	conn, err := m.dialAny(ctx, e.network, e.addresses)
	if err != nil || u.Scheme == "http" || u.Scheme == "unix" {
		return conn, err
	}
	if m.cfg.TLS == nil {
		return nil, errors.Join(errNoTLS, conn.Close())
	}
	secure, err := m.cfg.TLS(conn, u.Hostname())
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	if err := secure.HandshakeContext(ctx); err != nil {
		return nil, errors.Join(err, secure.NetConn().Close())
	}
	return secure, nil
}

// receive returns the next message that is not a heartbeat.
func (ch *channel) receive() ([]byte, error) {
	for {
		b, err := ch.stream.receive()
		if err != nil {
			return nil, ch.cause(err)
		}
		if len(b) > 0 {
			return b, nil
		}
	}
}

// send sends a message.
func (ch *channel) send(b []byte) error {
	if err := ch.stream.send(b); err != nil {
		ch.traffic.SendFailed()
		return ch.cause(err)
	}
	return nil
}

// cause returns the reason for which the stream was canceled, or else err.
func (ch *channel) cause(err error) error {
	if ch.life.Context().Err() != nil {
		return context.Cause(ch.life.Context())
	}
	return err
}

// close closes the stream and its connection.
func (ch *channel) close() {
	ch.silence.Stop()
	ch.unhook()
	ch.life.Cancel(errClosed)
	if ch.stream != nil {
		_ = ch.conn.Close()
	}
	ch.life.Stop()
}

package clientconn

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

const (
	// sniffTimeout bounds the wait for a connection's preface, and for the rest of a frame. It is gRPC's handshake timeout.
	sniffTimeout = 2 * time.Minute
	// sniffBytes bounds the headers of the first request. frameBytes is HTTP/2's initial maximum frame size, and also
	// bounds the frames that are kept while there is no request.
	sniffBytes, frameBytes = 1 << 20, 1 << 14
)

// replayed is a TLS connection that replays the bytes that sniff has consumed. It hides its TLS state from net/http,
// which would otherwise serve HTTP/2 only on a *tls.Conn.
type replayed struct {
	net.Conn

	state tls.ConnectionState

	// from reads the consumed bytes, and then the connection.
	from io.Reader
	// to writes to the connection.
	to io.Writer
}

// Read implements io.Reader.
func (r *replayed) Read(p []byte) (int, error) { return r.from.Read(p) }

// Write implements io.Writer.
func (r *replayed) Write(p []byte) (int, error) { return r.to.Write(p) }

// sniffer acts as the server of an HTTP/2 connection until its first request, which may come at any time. It exchanges
// SETTINGS, for which clients wait, and pings.
type sniffer struct {
	conn   net.Conn
	config *ForkConfig
	from   *bufio.Reader
	// seen has the bytes to replay.
	seen bytes.Buffer
	// acked is set after the client's first SETTINGS frame was acknowledged.
	acked bool
}

var errNoPreface = errors.New("the client sent no HTTP/2 preface")

// sniff reads an HTTP/2 connection up to its first request and reports whether that is a gRPC call. The returned
// connection replays from the start, without the pings.
func sniff(c *tls.Conn, config *ForkConfig) (_ net.Conn, grpc bool, err error) {
	s := &sniffer{conn: c, config: config, from: bufio.NewReaderSize(c, frameHead)}
	grpc, err = s.firstIsGRPC()
	if err != nil {
		return nil, false, err
	}
	r := &replayed{Conn: c, state: c.ConnectionState(), from: io.MultiReader(&s.seen, s.from), to: &ackDropper{to: c, done: !s.acked}}
	if !grpc {
		r.from = &ackFilter{from: r.from, left: len(http2.ClientPreface)}
	}
	return r, grpc, c.SetDeadline(time.Time{})
}

// firstIsGRPC reports whether the first request is a gRPC call. In doubt it returns false, because net/http serves both kinds.
func (s *sniffer) firstIsGRPC() (bool, error) {
	limited := &io.LimitedReader{R: io.TeeReader(s.from, &s.seen), N: sniffBytes}
	s.allow(sniffTimeout)
	preface := make([]byte, len(http2.ClientPreface))
	if _, err := io.ReadFull(limited, preface); err != nil || string(preface) != http2.ClientPreface {
		return false, errNoPreface
	}
	framer := http2.NewFramer(s.conn, limited)
	framer.SetMaxReadFrameSize(frameBytes)
	framer.MaxHeaderListSize = sniffBytes
	framer.ReadMetaHeaders = hpack.NewDecoder(4096, nil)
	err := framer.WriteSettings()
	for err == nil && s.seen.Len() < frameBytes {
		before := s.seen.Len()
		limited.N = sniffBytes
		var frame http2.Frame
		frame, err = s.next(framer)
		if err != nil {
			break
		}
		switch f := frame.(type) {
		case *http2.MetaHeadersFrame:
			return isCall(f.Fields), nil
		case *http2.GoAwayFrame:
			return false, nil
		case *http2.SettingsFrame:
			if !f.IsAck() && !s.acked {
				s.acked = true
				err = framer.WriteSettingsAck()
			}
		case *http2.PingFrame:
			s.seen.Truncate(before)
			if !f.IsAck() {
				err = framer.WritePing(true, f.Data)
			}
		}
	}
	if errors.As(err, new(http2.StreamError)) {
		return false, nil // a malformed request does not end its connection
	}
	return false, err
}

// next waits for a frame. Like gRPC's server, it pings an idle client, and fails if that stays silent.
func (s *sniffer) next(framer *http2.Framer) (http2.Frame, error) {
	if !s.acked {
		return framer.ReadFrame() // the first SETTINGS frame belongs to the preface
	}
	s.allow(s.config.PingInterval)
	_, err := s.from.Peek(1)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		s.allow(s.config.PingTimeout)
		err = framer.WritePing(false, [8]byte{})
		if err == nil {
			_, err = s.from.Peek(1)
		}
	}
	if err != nil {
		return nil, err
	}
	s.allow(sniffTimeout)
	return framer.ReadFrame()
}

// allow sets the deadline of reads and writes.
func (s *sniffer) allow(d time.Duration) {
	_ = s.conn.SetDeadline(time.Now().Add(d)) // if this fails, so does the next read
}

func isCall(fields []hpack.HeaderField) bool {
	for _, f := range fields {
		if f.Name == "content-type" {
			return IsGRPC(f.Value)
		}
	}
	return false
}

// IsGRPC reports whether a content type is gRPC's.
func IsGRPC(contentType string) bool { return strings.HasPrefix(contentType, "application/grpc") }

// ackFilter drops the acknowledgement of sniff's SETTINGS frame. net/http closes a connection that acknowledges more
// SETTINGS than net/http has sent.
type ackFilter struct {
	from io.Reader
	// left counts the unread bytes of the preface or of the current frame's payload.
	left int
	// head is the part of a frame's header that was not read yet.
	head []byte
	// done is set once the acknowledgement has been dropped.
	done bool
}

// frameHead is the length of a frame's header.
const frameHead = 9

// Read implements io.Reader.
func (a *ackFilter) Read(p []byte) (int, error) {
	for !a.done && a.left == 0 && len(a.head) == 0 {
		head := make([]byte, frameHead)
		if _, err := io.ReadFull(a.from, head); err != nil {
			return 0, err
		}
		length, ack := parseHead(head)
		if ack {
			a.done = true
			break
		}
		a.head, a.left = head, length
	}
	if n := copy(p, a.head); n > 0 {
		a.head = a.head[n:]
		return n, nil
	}
	if !a.done {
		p = p[:min(len(p), a.left)]
	}
	n, err := a.from.Read(p)
	a.left -= n
	return n, err
}

// parseHead returns the payload length in a frame's header, and whether the frame acknowledges SETTINGS.
func parseHead(head []byte) (length int, ack bool) {
	length = int(binary.BigEndian.Uint32(head) >> 8)
	return length, http2.FrameType(head[3]) == http2.FrameSettings && http2.Flags(head[4]).Has(http2.FlagSettingsAck) && length == 0
}

// ackDropper drops the server's first acknowledgement of SETTINGS, because sniff has already sent one.
type ackDropper struct {
	to io.Writer
	// pending is the start of an incomplete frame.
	pending []byte
	done    bool
}

// Write implements io.Writer.
func (a *ackDropper) Write(p []byte) (int, error) {
	if a.done {
		return a.to.Write(p)
	}
	all, whole := slices.Concat(a.pending, p), 0
	for len(all)-whole >= frameHead {
		length, ack := parseHead(all[whole:])
		if ack {
			all = slices.Delete(all, whole, whole+frameHead)
			whole, a.done = len(all), true
		}
		if whole+frameHead+length > len(all) {
			break
		}
		whole += frameHead + length
	}
	a.pending = bytes.Clone(all[whole:])
	if _, err := a.to.Write(all[:whole]); err != nil {
		return 0, err
	}
	return len(p), nil
}

// tlsKey is the context key for the TLS state of a replayed connection, which net/http treats as plaintext.
type tlsKey struct{}

// WithTLS stores the TLS state of a sniffed connection in its requests' context, because net/http sees it as plaintext.
func WithTLS(ctx context.Context, c net.Conn) context.Context {
	r, ok := c.(*replayed)
	if !ok {
		return ctx
	}
	return context.WithValue(ctx, tlsKey{}, r.state)
}

// RestoreTLS sets the TLS state of a request from its context.
func RestoreTLS(r *http.Request) {
	if state, ok := r.Context().Value(tlsKey{}).(tls.ConnectionState); ok && r.TLS == nil {
		r.TLS = &state
	}
}

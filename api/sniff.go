package api

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/binary"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
)

const (
	// sniffTimeout bounds the wait for a connection's first request. A silent connection goes to gRPC, whose clients
	// connect before they call.
	sniffTimeout = 10 * time.Second
	// sniffBytes bounds the bytes read to find the first request. frameBytes is HTTP/2's initial maximum frame size.
	sniffBytes, frameBytes = 1 << 20, 1 << 14
)

// replayed is a TLS connection that replays the bytes that sniff has consumed. It hides its TLS state from net/http,
// which would otherwise serve HTTP/2 only on a *tls.Conn.
type replayed struct {
	net.Conn

	state tls.ConnectionState

	// from reads the consumed bytes, and then the connection.
	from io.Reader
}

// Read implements io.Reader.
func (r *replayed) Read(p []byte) (int, error) { return r.from.Read(p) }

// sniff reads an HTTP/2 connection up to its first request and reports whether that is a gRPC call. The returned
// connection replays from the start. A gRPC client waits for the server's SETTINGS, so sniff sends an empty frame. The
// real server sends its own later, and the client acknowledges both.
func sniff(c *tls.Conn) (_ net.Conn, grpc bool) {
	var seen bytes.Buffer
	grpc = true
	if err := c.SetReadDeadline(time.Now().Add(sniffTimeout)); err == nil {
		grpc = firstIsGRPC(c, io.TeeReader(io.LimitReader(c, sniffBytes), &seen))
		_ = c.SetReadDeadline(time.Time{}) // if this fails, so does the next read
	}
	all := io.MultiReader(&seen, c)
	if grpc {
		return &replayed{Conn: c, state: c.ConnectionState(), from: all}, true
	}
	return &replayed{Conn: c, state: c.ConnectionState(), from: &ackFilter{from: all, left: len(http2.ClientPreface)}}, false
}

// firstIsGRPC reports whether a connection's first request is a gRPC call. It returns true if it cannot read one.
func firstIsGRPC(w io.Writer, r io.Reader) bool {
	preface := make([]byte, len(http2.ClientPreface))
	if _, err := io.ReadFull(r, preface); err != nil || string(preface) != http2.ClientPreface {
		return true
	}
	framer := http2.NewFramer(w, r)
	framer.SetMaxReadFrameSize(frameBytes)
	framer.MaxHeaderListSize = sniffBytes
	framer.ReadMetaHeaders = hpack.NewDecoder(4096, nil)
	if err := framer.WriteSettings(); err != nil {
		return true
	}
	for {
		frame, err := framer.ReadFrame()
		if err != nil {
			return true
		}
		if headers, ok := frame.(*http2.MetaHeadersFrame); ok {
			return isCall(headers.Fields)
		}
	}
}

func isCall(fields []hpack.HeaderField) bool {
	for _, f := range fields {
		if f.Name == "content-type" {
			return isGRPC(f.Value)
		}
	}
	return false
}

// isGRPC reports whether a content type is gRPC's.
func isGRPC(contentType string) bool { return strings.HasPrefix(contentType, "application/grpc") }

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
		length := int(binary.BigEndian.Uint32(head) >> 8)
		if http2.FrameType(head[3]) == http2.FrameSettings && http2.Flags(head[4]).Has(http2.FlagSettingsAck) && length == 0 {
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

// tlsKey is the context key for the TLS state of a replayed connection, which net/http treats as plaintext.
type tlsKey struct{}

// withTLS stores the TLS state of a sniffed connection in its requests' context, because net/http sees it as plaintext.
func withTLS(ctx context.Context, c net.Conn) context.Context {
	r, ok := c.(*replayed)
	if !ok {
		return ctx
	}
	return context.WithValue(ctx, tlsKey{}, r.state)
}

// restoreTLS sets the TLS state of a request from its context.
func restoreTLS(r *http.Request) {
	if state, ok := r.Context().Value(tlsKey{}).(tls.ConnectionState); ok && r.TLS == nil {
		r.TLS = &state
	}
}

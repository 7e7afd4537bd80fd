package api

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"strings"

	"github.com/gorilla/websocket"
)

const (
	// socketBuffer is the size of each buffer of a websocket.
	socketBuffer = 1024
	// A browser sends its auth token after the subprotocol bearer, or in the cookie tokenCookie, because scripts cannot set
	// the headers of a WebSocket.
	bearer, tokenCookie = "Bearer", "token"
)

// websockets serves a WebSocket as a streaming POST request. Each incoming message becomes a line of the request body,
// and each line of the response becomes an outgoing message.
type websockets struct {
	next http.HandlerFunc
	// maxMessage bounds an incoming message in bytes.
	maxMessage int64
	log        *slog.Logger
}

// ServeHTTP serves a WebSocket upgrade, and passes other requests on.
func (s *websockets) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if !websocket.IsWebSocketUpgrade(r) {
		s.next(w, r)
		return
	}
	if err := s.serve(w, r); err != nil {
		s.log.LogAttrs(r.Context(), slog.LevelDebug, "websocket ended", slog.String("error", err.Error()))
	}
}

func (s *websockets) serve(w http.ResponseWriter, r *http.Request) error {
	upgrader := websocket.Upgrader{
		ReadBufferSize: socketBuffer, WriteBufferSize: socketBuffer,
		// The access handler has checked the origin.
		CheckOrigin: func(*http.Request) bool { return true },
	}
	var header http.Header
	if strings.HasPrefix(r.Header.Get("Sec-Websocket-Protocol"), bearer) {
		header = http.Header{"Sec-Websocket-Protocol": {bearer}}
	}
	c, err := upgrader.Upgrade(w, r, header)
	if err != nil {
		return err
	}
	defer func() { _ = c.Close() }() // the response has been sent
	c.SetReadLimit(s.maxMessage)

	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	body, messages := io.Pipe()
	reading := make(chan error, 1)
	go func() {
		err := readMessages(c, messages)
		_ = messages.CloseWithError(io.EOF) // never fails
		cancel()
		reading <- err
	}()
	response := &socketResponse{c: c, header: make(http.Header)}
	s.next(response, forwarded(ctx, r, body))
	response.finish()
	_ = body.Close()
	_ = c.Close() // ends the reader
	return errors.Join(response.err, <-reading)
}

// readMessages copies each WebSocket message to the pipe as one line, until either side ends.
func readMessages(c *websocket.Conn, messages *io.PipeWriter) error {
	for {
		_, message, err := c.ReadMessage()
		if err != nil {
			return err
		}
		if _, err := messages.Write(append(message, '\n')); err != nil {
			return err
		}
	}
}

// forwarded returns the POST request that is equivalent to a WebSocket upgrade.
func forwarded(ctx context.Context, r *http.Request, body io.ReadCloser) *http.Request {
	post := r.Clone(ctx)
	post.Method, post.Body, post.ContentLength = http.MethodPost, body, -1
	post.Header = make(http.Header)
	for _, name := range []string{"Origin", "Referer"} {
		if v := r.Header.Get(name); v != "" {
			post.Header.Set(name, v)
		}
	}
	token := ""
	if _, rest, ok := strings.Cut(r.Header.Get("Sec-Websocket-Protocol"), bearer+","); ok {
		token = strings.Trim(rest, " ")
	}
	if cookie, err := r.Cookie(tokenCookie); err == nil {
		token = cookie.Value
	}
	if token != "" {
		post.Header.Set("Authorization", bearer+" "+token)
	}
	return post
}

// socketResponse is an http.ResponseWriter that sends each line as a WebSocket message.
type socketResponse struct {
	c      *websocket.Conn
	header http.Header
	// line buffers an incomplete line.
	line []byte
	err  error
}

var _ http.Flusher = (*socketResponse)(nil)

// Header returns headers that are never sent.
func (a *socketResponse) Header() http.Header { return a.header }

// WriteHeader does nothing: a websocket has no status.
func (a *socketResponse) WriteHeader(int) {}

// Write sends complete lines and buffers the rest.
func (a *socketResponse) Write(p []byte) (int, error) {
	written := len(p)
	for {
		line, rest, whole := bytes.Cut(p, []byte("\n"))
		a.line = append(a.line, line...)
		if !whole {
			return written, a.err
		}
		a.finish()
		p = rest
	}
}

// Flush does nothing: whole lines are sent at once.
func (a *socketResponse) Flush() {}

// finish sends the buffered line.
func (a *socketResponse) finish() {
	if len(a.line) > 0 && a.err == nil {
		a.err = a.c.WriteMessage(websocket.TextMessage, a.line)
	}
	a.line = a.line[:0]
	if cap(a.line) > socketBuffer {
		a.line = nil // an idle socket must not keep the memory of its largest message
	}
}

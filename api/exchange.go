package api

import (
	"bytes"
	"context"
	"io"
	"net/http"
	goruntime "runtime"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/latchkey-db/latchkey/api/apierr"
	"github.com/latchkey-db/latchkey/api/clientconn"
	"github.com/latchkey-db/latchkey/api/lockhttp"
	"github.com/latchkey-db/latchkey/internal/admission/budget"
)

const (
	// exchangeHeader is the gRPC metadata key with the ID by which a call finds the HTTP request that it serves.
	exchangeHeader = "latchkey-exchange"
	// bodyCopies is how many times a JSON body counts in the memory budget: the gateway decodes and re-encodes it.
	bodyCopies = 2
	// net/http notices an HTTP/1 client's disconnect only after the body is read. So up to bodyAhead bytes are read before a
	// request waits for memory, as over gRPC. A request with a longer body waits at most maxUnreadWait.
	bodyAhead, maxUnreadWait = 64 << 10, 10 * time.Second
)

// exchange is a request to a JSON API. Its body and its response are in memory for longer than its gRPC call runs.
type exchange struct {
	conn *clientconn.Conn
	// served is cancelled once the HTTP response has been written.
	served context.Context //nolint:containedctx // lives as long as the request
	// release ends the reservation of the body. It is idempotent, and nil if there is none.
	release func()
	// relay tracks how many messages have been written to the HTTP client. It is nil unless the call is an event stream.
	relay atomic.Pointer[eventRelay]
	// lacksConn is set if a watch or lock wait was refused because the remaining connections are reserved for short calls.
	lacksConn atomic.Bool
}

// exchangeKey is the key of the exchange in its request's context.
type exchangeKey struct{}

// releaseBody ends the reservation of the body. x may be nil.
func (x *exchange) releaseBody() {
	if x != nil && x.release != nil {
		x.release()
	}
}

// exchangeOf returns the HTTP request on whose behalf a gRPC call runs, or nil.
func (l *limiter) exchangeOf(ctx context.Context) *exchange {
	ids := metadata.ValueFromIncomingContext(ctx, exchangeHeader)
	if len(ids) == 0 {
		return nil
	}
	found, _ := l.exchanges.Load(ids[len(ids)-1]) // earlier values come from the client and cannot be trusted
	x, _ := found.(*exchange)
	return x
}

// exchangeMetadata passes the ID of an exchange on through the gateway, which builds its own metadata.
func exchangeMetadata(_ context.Context, r *http.Request) metadata.MD {
	md, _ := metadata.FromOutgoingContext(r.Context())
	return metadata.MD{exchangeHeader: md[exchangeHeader]}
}

// limitHTTP applies the budgets to the requests of the JSON APIs. No body may be larger than maxBody.
func (l *limiter) limitHTTP(next http.Handler, maxBody int64) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !isAPI(r) {
			next.ServeHTTP(w, r)
			return
		}
		served, done := context.WithCancel(context.WithoutCancel(r.Context()))
		defer done()
		x, id := &exchange{conn: clientconn.OfRequest(r), served: served}, strconv.FormatUint(l.lastExchange.Add(1), 36)
		r = r.WithContext(metadata.AppendToOutgoingContext(context.WithValue(r.Context(), exchangeKey{}, x), exchangeHeader, id))
		defer x.releaseBody()
		if err := l.reserveBody(x, r, maxBody); err != nil {
			w.Header().Set("Retry-After", apierr.RetryAfter(apierr.ErrTooManyRequests))
			lockhttp.WriteError(w, http.StatusTooManyRequests, apierr.ErrTooManyRequests)
			return
		}
		l.exchanges.Store(id, x)
		defer l.exchanges.Delete(id)
		next.ServeHTTP(w, r)
	})
}

// reserveBody waits for memory for a large body, and then reads it.
func (l *limiter) reserveBody(x *exchange, r *http.Request, maxBody int64) error {
	size := min(r.ContentLength, maxBody)
	if firstOfStream(r) != nil {
		return nil
	}
	if size < 0 && readAhead(r, budget.FreeBytes+1) > budget.FreeBytes {
		size = maxBody
	}
	if size <= budget.FreeBytes {
		return nil
	}
	ctx := r.Context()
	if r.ProtoMajor == 1 {
		if read := readAhead(r, bodyAhead+1); read <= bodyAhead {
			size = read
		} else {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeoutCause(ctx, maxUnreadWait, budget.ErrExhausted)
			defer cancel()
		}
	}
	client := budget.Client{Conn: r.RemoteAddr}
	if x.conn != nil {
		client.Conn = x.conn.Name()
	}
	if token := r.Header.Get("Authorization"); token != "" {
		client.User = l.userOf(x.conn, strings.TrimPrefix(token, "Bearer "))
	}
	requests := l.config.Budgets.Requests
	g, err := requests.Acquire(budget.WithClient(ctx, client), bodyCopies*size)
	if err != nil {
		return err
	}
	end := x.conn.Transfer(requests, size, func() {})
	defer end()
	g.Shrink(bodyCopies * readAhead(r, size))
	x.release = sync.OnceFunc(g.Release)
	goruntime.Gosched() // lets net/http see a disconnect, which saves decoding the body
	return r.Context().Err()
}

// readAhead buffers up to n bytes of a request's body, and returns how many there were.
func readAhead(r *http.Request, n int64) int64 {
	ahead, _ := io.ReadAll(io.LimitReader(r.Body, n)) // after an error, the handler sees a truncated body
	r.Body = struct {
		io.Reader
		io.Closer
	}{io.MultiReader(bytes.NewReader(ahead), r.Body), r.Body}
	return int64(len(ahead))
}

// gatewayError sends "too many requests" as status 429. Its gRPC code, Unknown, would make it 500.
func gatewayError(ctx context.Context, mux *runtime.ServeMux, m runtime.Marshaler, w http.ResponseWriter, r *http.Request, err error) {
	if apierr.Text(err) == apierr.Text(apierr.ErrTooManyRequests) || apierr.RetryDelay(err) > 0 {
		w.Header().Set("Retry-After", apierr.RetryAfter(err))
		closeIfReserved(ctx, w.Header())
		err = &runtime.HTTPStatusError{HTTPStatus: http.StatusTooManyRequests, Err: err}
	}
	runtime.DefaultHTTPErrorHandler(ctx, mux, m, w, r, err)
}

// responseHeaderKey is the context key of the header of a gateway response.
type responseHeaderKey struct{}

// gatewayStreamError makes a stream's "too many requests" HTTP status 429. The gateway derives a stream's
// status from the gRPC code alone, so this changes the code to ResourceExhausted.
func gatewayStreamError(ctx context.Context, err error) *status.Status {
	if header, ok := ctx.Value(responseHeaderKey{}).(http.Header); ok && apierr.Text(err) == apierr.Text(apierr.ErrTooManyRequests) {
		header.Set("Retry-After", apierr.RetryAfter(apierr.ErrTooManyRequests))
		closeIfReserved(ctx, header)
		err = rpctypes.ErrGRPCRequestTooManyRequests
	}
	return status.Convert(err)
}

// closeIfReserved sets "Connection: close" if the request was refused to keep connections free for short calls.
func closeIfReserved(ctx context.Context, header http.Header) {
	if x, ok := ctx.Value(exchangeKey{}).(*exchange); ok && x.lacksConn.Load() {
		header.Set("Connection", "close")
	}
}

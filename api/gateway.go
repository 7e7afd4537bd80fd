package api

import (
	"context"
	"fmt"
	"math"
	"net"
	"net/http"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	pbgw "go.etcd.io/etcd/api/v3/etcdserverpb/gw"
	electiongw "go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb/gw"
	lockgw "go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb/gw"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/api/apierr"
)

// jsonPerByte is how many bytes of JSON a byte of a message may take.
const jsonPerByte = 4

// gateway serves etcd's JSON API by calling the gRPC services over an in-process connection. It sends streams as lines
// of JSON or as WebSocket messages.
type gateway struct {
	mux        *runtime.ServeMux
	marshaler  runtime.Marshaler
	websockets http.Handler
	conn       *grpc.ClientConn
	// maxBody bounds the bytes of a request's body, or of a message in the body of
	// a stream.
	maxBody int64
}

// newGateway returns a gateway to the server that dial connects to.
func newGateway(dial func(context.Context) (net.Conn, error), c *Config) (*gateway, error) {
	conn, err := grpc.NewClient("passthrough:///gateway",
		grpc.WithChainStreamInterceptor(relayEvents),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return dial(ctx) }),
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32), grpc.MaxCallSendMsgSize(math.MaxInt32)),
	)
	if err != nil {
		return nil, fmt.Errorf("create gateway connection: %w", err)
	}
	g := &gateway{
		conn:    conn,
		maxBody: jsonPerByte * int64(c.maxMessage()),
		marshaler: countingJSON{maxTxnOps: c.Keyspace.Limits.MaxTxnOps, json: &runtime.JSONPb{
			UseProtoNames:  true,
			DiscardUnknown: true,
		}},
	}
	g.mux = runtime.NewServeMux(runtime.WithMarshalerOption(runtime.MIMEWildcard, g.marshaler),
		runtime.WithLegacyHeaderMatching(), // as in etcd, Grpc-Metadata- headers become metadata
		runtime.WithMetadata(exchangeMetadata), runtime.WithErrorHandler(gatewayError), runtime.WithStreamErrorHandler(gatewayStreamError))
	for _, register := range []func(context.Context, *runtime.ServeMux, *grpc.ClientConn) error{
		pbgw.RegisterKVHandler, pbgw.RegisterWatchHandler, pbgw.RegisterLeaseHandler, pbgw.RegisterClusterHandler,
		pbgw.RegisterMaintenanceHandler, pbgw.RegisterAuthHandler, lockgw.RegisterLockHandler,
		electiongw.RegisterElectionHandler,
	} {
		if err := register(context.Background(), g.mux, conn); err != nil {
			return nil, fmt.Errorf("register gateway routes: %w", err)
		}
	}
	g.websockets = &websockets{next: g.serve, maxMessage: g.maxBody, log: c.Log}
	return g, nil
}

// ServeHTTP serves a request or a WebSocket upgrade.
func (g *gateway) ServeHTTP(w http.ResponseWriter, r *http.Request) { g.websockets.ServeHTTP(w, r) }

// serve serves one request. It parses a stream's first message before it opens the stream, because the generated
// gateway cannot report a malformed message afterwards.
func (g *gateway) serve(w http.ResponseWriter, r *http.Request) {
	r = r.WithContext(context.WithValue(r.Context(), responseHeaderKey{}, w.Header()))
	first := firstOfStream(r)
	if first == nil {
		r.Body = http.MaxBytesReader(w, r.Body, g.maxBody)
		g.mux.ServeHTTP(w, r)
		return
	}
	messages := newMessageReader(r.Body, g.maxBody)
	text, err := messages.peek()
	if err == nil {
		err = g.marshaler.Unmarshal(text, first)
	}
	if err != nil {
		runtime.HTTPError(r.Context(), g.mux, g.marshaler, w, r, apierr.Invalid(err.Error()))
		return
	}
	r.Body = messages
	g.mux.ServeHTTP(w, r)
}

// firstOfStream returns an empty message of the type that a request streams, or nil if its body is one message.
func firstOfStream(r *http.Request) proto.Message {
	if r.Method == http.MethodPost {
		switch r.URL.Path {
		case "/v3/watch":
			return &pb.WatchRequest{}
		case "/v3/lease/keepalive":
			return &pb.LeaseKeepAliveRequest{}
		}
	}
	return nil
}

// close closes the gateway's connection, which ends its calls.
func (g *gateway) close() {
	_ = g.conn.Close() // fails only if it is already closed
}

package sim

import (
	"context"
	"net"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"

	"github.com/latchkey-db/latchkey/api"
	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/contract"
	"github.com/latchkey-db/latchkey/router"
)

// backend completes a router to api.Maintenance.
type backend struct{ *router.Router }

func (backend) Status() api.NodeStatus                   { return api.NodeStatus{} }
func (backend) MoveLeader(context.Context, uint64) error { return api.ErrNotMoved }

// userNames accepts a user's name as a token.
type userNames struct{ auth.Tokens }

func (userNames) Identify(token string, revision uint64) (auth.Identity, bool) {
	return auth.Identity{User: token, Revision: revision, Known: true}, true
}

// listenAPI serves the process's gRPC API in memory.
func (p *process) listenAPI() (l *bufconn.Listener, stop func(context.Context)) {
	c, b := p.node.c, p.router.Backend()
	server, err := api.NewServer(api.Config{
		Budgets: p.member.Budgets, Delivery: p.member.Delivery, ShardsOfRange: p.router.ShardsOfRange,
		Backend: contract.Backend{Store: b, Leases: b, Watches: b, Users: b, Tokens: p.member}, Maintenance: backend{p.router}, Cluster: p.member.Service(true), Peers: p.member.LockPeers(),
		Leaders: p.router, ShardOfLease: p.router.ShardOfLease, ShardOfKey: p.router.ShardOfKey, Leaderless: p.router.Leaderless, Stranded: p.router.Stranded, Tokens: userNames{}, DisableGateway: true,
		ElectionTimeout: p.election(), RequestTimeout: c.options.timeout(), Log: p.member.DataHost.Log(), Metrics: prometheus.NewRegistry(),
	})
	if err != nil {
		c.tb.Fatal(err)
	}
	l = bufconn.Listen(1 << 20)
	c.wg.Go(func() { _ = server.Serve(l, api.AllTraffic) })
	return l, server.Stop
}

// serveAPI is listenAPI with one connection.
func (p *process) serveAPI() (conn *grpc.ClientConn, stop func()) {
	l, stopServer := p.listenAPI()
	conn, err := grpc.NewClient("passthrough:///sim", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return l.DialContext(ctx) }))
	if err != nil {
		p.node.c.tb.Fatal(err)
	}
	return conn, func() {
		_ = conn.Close()
		stopServer(p.node.c.ctx)
	}
}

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
)

// bareNode is an api.Node without a server process around it.
type bareNode struct{}

func (bareNode) Status() api.NodeStatus                   { return api.NodeStatus{} }
func (bareNode) MoveLeader(context.Context, uint64) error { return api.ErrNotMoved }
func (bareNode) AwaitClosed(context.Context) error        { return nil }
func (bareNode) AwaitCaughtUp(context.Context) error      { return nil }
func (bareNode) OwnKey() []byte                           { return []byte{0} }

// userNames accepts a user's name as a token.
type userNames struct{ auth.Tokens }

func (userNames) Identify(token string, revision uint64) (auth.Identity, bool) {
	return auth.Identity{User: token, Revision: revision, Known: true}, true
}

// listenAPI serves the process's gRPC API in memory.
func (p *process) listenAPI(adjust ...func(*api.Config)) (l *bufconn.Listener, stop func(context.Context)) {
	c, m := p.node.c, p.member
	config := api.Config{
		Keyspace: m.Keyspace, Locks: m.Locks, Router: m.Router, Cluster: m.Service(true), Node: bareNode{},
		Budgets: m.Budgets, Delivery: m.Delivery, DisableGateway: true,
		ElectionTimeout: p.election(), RequestTimeout: c.options.timeout(), Log: p.member.DataHost.Log(), Metrics: prometheus.NewRegistry(),
	}
	for _, fn := range adjust {
		fn(&config)
	}
	server, err := api.NewServer(config)
	if err != nil {
		c.tb.Fatal(err)
	}
	l = bufconn.Listen(1 << 20)
	c.wg.Go(func() { _ = server.Serve(l, api.AllTraffic) })
	return l, server.Stop
}

// serveAPI is listenAPI with one connection.
func (p *process) serveAPI(adjust ...func(*api.Config)) (conn *grpc.ClientConn, stop func()) {
	l, stopServer := p.listenAPI(adjust...)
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

package client

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/latchkey-db/latchkey/internal/client/callstream"
)

type probedNode struct {
	pb.UnimplementedClusterServer

	probes atomic.Int64
}

func (n *probedNode) MemberList(context.Context, *pb.MemberListRequest) (*pb.MemberListResponse, error) {
	n.probes.Add(1)
	return &pb.MemberListResponse{Header: new(pb.ResponseHeader)}, nil
}

// The veto relies on behavior of gRPC that its documentation does not promise.
func TestProbeAvoidsTheTroubledNode(t *testing.T) {
	t.Parallel()
	var servers [2]probedNode
	var nodes []*testNode
	for i := range servers {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		check(t, err)
		server := grpc.NewServer()
		pb.RegisterClusterServer(server, &servers[i])
		go func() { _ = server.Serve(l) }()
		t.Cleanup(server.Stop)
		nodes = append(nodes, &testNode{addr: l.Addr().String()})
	}
	cs := connectionsOf(dial(t, clientv3.Config{}, nodes...).Client)
	eventually(t, "both connections", func() bool {
		return probe(t.Context(), cs.own, nil) == nil && servers[0].probes.Load() > 0 && servers[1].probes.Load() > 0
	})
	before := servers[0].probes.Load()
	for i := range 8 {
		d := cs.detour(callstream.Path{Conn: cs.own, Addr: nodes[0].addr}, i >= 4)
		if !d.Probe(t.Context(), nil) || servers[0].probes.Load() != before {
			t.Errorf("probe %d failed or reached the troubled node", i)
		}
		d.Close(false)
	}
}

func TestProbeGetsPastAProxysFrozenNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFake(t)
		f.unaryLosses.Store(1)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if cs := f.c.conns; !cs.detour(callstream.Path{Conn: cs.own, Proxied: true}, false).Probe(ctx, nil) {
			t.Error("the probe has failed")
		}
	})
}

func TestProbeWithoutASecondConnectionObeysTheDialSchedule(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	server := grpc.NewServer()
	pb.RegisterClusterServer(server, new(probedNode))
	go func() { _ = server.Serve(l) }()
	t.Cleanup(server.Stop)
	cs := connectionsOf(dial(t, clientv3.Config{}, &testNode{addr: l.Addr().String()}).Client)
	for _, due := range []bool{true, false} {
		d := &detour{conns: cs, from: callstream.Path{Conn: cs.own, Addr: l.Addr().String()}}
		d.Probe(t.Context(), nil)
		if dialed := d.spare != nil; dialed != due {
			t.Errorf("dialed is %t, want %t", dialed, due)
		}
		d.Close(false)
		cs.dials.Heard(time.Now(), time.Hour)
	}
}

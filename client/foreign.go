package client

import (
	"context"
	"fmt"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

// foreign reports whether a result comes from a server that does not have the called service, such as a web
// server that is listed as an endpoint by mistake.
func foreign(resp any, err error) bool {
	if err != nil {
		s := status.Convert(err)
		text := s.Message()
		return s.Code() == codes.Unimplemented && !strings.HasPrefix(text, "latchkey:") ||
			strings.Contains(text, "unexpected HTTP status code") || strings.Contains(text, "content-type")
	}
	switch resp := resp.(type) {
	case interface{ GetHeader() *pb.ResponseHeader }:
		return resp.GetHeader() == nil
	case *latchkeyv1.AcquireResponse:
		return resp.GetRevision() == 0
	case *latchkeyv1.Session:
		return resp.GetSessionId() == 0
	default:
		return false
	}
}

// responded records a response of the cluster, which may have come from the lock service and through a proxy.
func (cs *connections) responded(locks, proxied bool) {
	cs.reached.Store(true)
	if locks {
		cs.hasLocks.Store(true)
	}
	if proxied {
		cs.proxied.Store(true)
	}
}

// lacksLocks reports whether the error of a call to the lock service means that the cluster has no such service. A proxy
// without a route causes the same code, but not gRPC's texts "unknown service" and "unknown method".
func (cs *connections) lacksLocks(ctx context.Context, err error, conn *grpc.ClientConn, server *peer.Peer) bool {
	s, endpoints := status.Convert(err), len(cs.etcd.Endpoints())
	unknown := strings.HasPrefix(s.Message(), "unknown ")
	if s.Code() != codes.Unimplemented || cs.hasLocks.Load() && !unknown {
		return false
	}
	return endpoints == 1 && unknown || servesEtcdAPI(ctx, conn, server, 2*endpoints)
}

// retryForeign makes a proxy's error transient, for a call that may have gone through a wrapper instead of request.send.
func (cs *connections) retryForeign(err error) error {
	cs.cluster.Observe(err)
	if err != nil && cs.reached.Load() && foreign(nil, err) {
		return errForeignResponse
	}
	return err
}

// servesEtcdAPI reports whether one of a connection's servers has etcd's API. The connection rotates among
// them, so this sends several requests.
func servesEtcdAPI(ctx context.Context, conn *grpc.ClientConn, server *peer.Peer, requests int) bool {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	type result struct{ reached, serves bool }
	results := make(chan result, requests)
	for range requests {
		go func() {
			var p peer.Peer
			resp, err := pb.NewClusterClient(conn).MemberList(ctx, &pb.MemberListRequest{}, grpc.Peer(&p))
			results <- result{fmt.Sprint(p.Addr) == fmt.Sprint(server.Addr), !outcomeUnknown(err) && !foreign(resp, err)}
		}()
	}
	for range requests {
		if r := <-results; r.reached {
			return r.serves
		}
	}
	return false
}

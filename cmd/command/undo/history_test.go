package undo

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"

	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/client/hedge"
)

// slowHistory has two deletions, and replays in silence for gap after each.
type slowHistory struct {
	pb.UnimplementedKVServer
	pb.UnimplementedWatchServer

	gap time.Duration
	// fails has the cluster lose its leader during the first watch.
	fails bool
	down  atomic.Bool
	// replays counts the watch streams.
	replays atomic.Int32
}

func (s *slowHistory) Range(context.Context, *pb.RangeRequest) (*pb.RangeResponse, error) {
	if s.down.Load() {
		return nil, rpctypes.ErrGRPCNoLeader
	}
	return &pb.RangeResponse{Header: &pb.ResponseHeader{Revision: 9}}, nil
}

func (s *slowHistory) Watch(stream pb.Watch_WatchServer) error {
	s.down.Store(s.fails)
	s.replays.Add(1)
	stream.Send(&pb.WatchResponse{Created: true})
	for _, rev := range []int64{3, 7} {
		stream.Send(&pb.WatchResponse{Events: []*mvccpb.Event{{Kv: &mvccpb.KeyValue{ModRevision: rev}, PrevKv: &mvccpb.KeyValue{}}}})
		timing.Sleep(stream.Context(), s.gap)
	}
	stream.Send(&pb.WatchResponse{Header: &pb.ResponseHeader{Revision: 9}})
	<-stream.Context().Done()
	return nil
}

func (s *slowHistory) find(t *testing.T) ([]Deletion, error) {
	t.Helper()
	found, _, _, err := connect(t, s, s).Find(t.Context(), nil, 10)
	return found, err
}

// connect returns a store with a timeout of one second.
func connect(t *testing.T, kv pb.KVServer, watches pb.WatchServer) *Store {
	t.Helper()
	l, server := bufconn.Listen(1<<20), grpc.NewServer()
	pb.RegisterKVServer(server, kv)
	pb.RegisterWatchServer(server, watches)
	go server.Serve(l)
	t.Cleanup(server.Stop)
	conn, err := grpc.NewClient("passthrough:///memory", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return l.DialContext(ctx) }))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return NewStore(conn, time.Second, func(string) {})
}

func TestFindOutwaitsASilentReplay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slow := &slowHistory{gap: 20 * time.Second}
		if found, err := slow.find(t); err != nil || len(found) != 2 || found[0].Keys != 1 || slow.replays.Load() != 1 {
			t.Errorf("a slow replay: %v, %v after %d attempts", found, err, slow.replays.Load())
		}
		if _, err := (&slowHistory{gap: time.Hour}).find(t); err == nil || hedge.Transient(err) || !strings.Contains(err.Error(), "raise --command-timeout") {
			t.Errorf("an endless replay: %v", err)
		}
		began := time.Now()
		if _, err := (&slowHistory{gap: time.Hour, fails: true}).find(t); !hedge.Transient(err) || time.Since(began) > 10*time.Second {
			t.Errorf("a failed cluster: %v after %v", err, time.Since(began))
		}
	})
}

package api

import (
	"bufio"
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/gorilla/websocket"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/peer"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
)

// A client that never reads holds the whole budget. It loses its connection, and the reader gets every event.
func TestUnreadEventsAreBounded(t *testing.T) {
	const create = `{"create_request":{"key":"aw=="}}`
	for name, watchUnread := range map[string]func(t *testing.T, addr string) (local net.Addr){
		"gRPC": func(t *testing.T, addr string) net.Addr {
			t.Helper()
			c, err := grpc.NewClient(addr, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithStaticStreamWindowSize(64<<10))
			check(t, err)
			t.Cleanup(func() { c.Close() })
			w := openWatch(t, &running{watch: pb.NewWatchClient(c)})
			w.create(&pb.WatchCreateRequest{Key: []byte("k")}, 0, 1)
			p, _ := peer.FromContext(w.stream.Context())
			return p.LocalAddr
		},
		"HTTP": func(t *testing.T, addr string) net.Addr {
			t.Helper()
			c, err := net.Dial("tcp", addr)
			check(t, err)
			t.Cleanup(func() { c.Close() })
			fmt.Fprintf(c, "POST /v3/watch HTTP/1.1\r\nHost: %s\r\nContent-Length: %d\r\n\r\n%s", addr, len(create), create)
			_, err = bufio.NewReader(c).ReadString('}')
			check(t, err)
			return c.LocalAddr()
		},
		"WebSocket": func(t *testing.T, addr string) net.Addr {
			t.Helper()
			c, resp, err := websocket.DefaultDialer.Dial("ws://"+addr+"/v3/watch", nil)
			check(t, err)
			resp.Body.Close()
			t.Cleanup(func() { c.Close() })
			check(t, c.WriteMessage(websocket.TextMessage, []byte(create)))
			_, _, err = c.ReadMessage()
			check(t, err)
			return c.LocalAddr()
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := start(t, func(c *setup) { c.Budgets = budget.NewSet(budget.Limits{Events: 1 << 20}) })
			unread, reader := watchUnread(t, r.addr), openWatch(t, r)
			reader.create(&pb.WatchCreateRequest{Key: []byte("k")}, 0, 1)
			for i := 0; i == 0 || r.server.hasConn(unread); i++ {
				if i == 100 {
					t.Fatal("the client that does not read is still connected")
				}
				rev := r.put(t, "k", strings.Repeat("v", 512<<10))
				if got := reader.recv().Events[0].Kv.ModRevision; got != rev {
					t.Fatalf("got revision %d, want %d", got, rev)
				}
			}
		})
	}
}

func (s *Server) hasConn(from net.Addr) bool {
	for _, c := range s.conns.All() {
		if c.Name() == from.String() {
			return true
		}
	}
	return false
}

func TestWatchersAreLimited(t *testing.T) {
	r := start(t, func(c *setup) { c.Budgets = budget.NewSet(budget.Limits{Watchers: 4}) })
	w, request := openWatch(t, r), &pb.WatchCreateRequest{Key: []byte("k")}
	for id := range int64(3) {
		w.create(request, id, 1)
	}
	w.request(request)
	w.want(&pb.WatchResponse{Header: header(1), WatchId: noWatch, Created: true, Canceled: true, CancelReason: "etcdserver: too many requests"})
	w.settled(0, 1)
	w.create(request, 4, 1)
}

package client

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
)

func TestDialsAreBounded(t *testing.T) {
	for clients, want := range map[int]int64{1: maxDials, 1000: maxProcessDials} {
		synctest.Test(t, func(t *testing.T) {
			var inFlight, connected atomic.Int64
			all := make([]dials, clients)
			redial := func(try func(context.Context)) {
				for i := range all {
					all[i].start(t.Context(), "unreachable", false, try)
					synctest.Wait()
				}
				time.Sleep(redialSpacing)
			}
			for range 30 {
				redial(func(ctx context.Context) { inFlight.Add(1); <-ctx.Done(); inFlight.Add(-1) })
			}
			if n := inFlight.Load(); n != want {
				t.Errorf("%d clients have %d dials in flight, want %d", clients, n, want)
			}
			connect := func(context.Context) { connected.Add(1) }
			new(dials).start(t.Context(), "reachable", false, connect)
			new(dials).start(t.Context(), "unreachable", true, connect)
			if time.Sleep(redialPause); connected.Swap(0) != 2 {
				t.Error("the dials of one endpoint have blocked another endpoint or an urgent renewal")
			}
			if redial(connect); connected.Load() != int64(clients) {
				t.Errorf("%d of %d clients have connected after the outage", connected.Load(), clients)
			}
		})
	}
}

func TestRedialWithoutADialLeavesRenewalsTheirTurn(t *testing.T) {
	const endpoint = "127.0.0.1:1"
	for range maxProcessDials {
		processDials.add(endpoint, maxProcessDials)
		t.Cleanup(func() { processDials.end(endpoint) })
	}
	for _, spares := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			var dialed atomic.Int64
			silent := grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
				dialed.Add(1)
				<-ctx.Done()
				return nil, ctx.Err()
			})
			etcd, err := clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, DialOptions: []grpc.DialOption{silent}})
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = etcd.Close() }()
			cs := connectionsOf(etcd)
			cs.own.Connect()
			cs.redial(spares, false)
			synctest.Wait()
			dialed.Store(0)
			for range 3 {
				cs.redial(true, true)
			}
			if synctest.Wait(); dialed.Load() != 1 {
				t.Errorf("spares=%t: three urgent renewals started %d dials, want 1", spares, dialed.Load())
			}
		})
	}
}

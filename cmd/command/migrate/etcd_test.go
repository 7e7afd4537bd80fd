//go:build integration

package migrate

import (
	"net/url"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/embed"
	"go.uber.org/zap"

	"github.com/latchkey-db/latchkey/latchkeytest"
)

func TestExpiredLeaseOfFrozenEtcdBlocksNoOther(t *testing.T) {
	t.Parallel()
	c, ctx := embed.NewConfig(), t.Context()
	c.Dir, c.ZapLoggerBuilder = t.TempDir(), embed.NewZapLoggerBuilder(zap.NewNop())
	c.ListenClientUrls = []url.URL{{Scheme: "http", Host: "127.0.0.1:0"}}
	c.ListenPeerUrls, c.EnableGRPCGateway = c.ListenClientUrls, false
	etcd, err := embed.StartEtcd(c)
	if err != nil {
		t.Fatal(err)
	}
	defer etcd.Close()
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{etcd.Clients[0].Addr().String()}, Logger: zap.NewNop()})
	f := newFixture(t, &latchkeytest.Server{Client: client})
	f.must(client, err)
	defer client.Close()
	healthy, expired := f.hold("", 600), f.hold("", 2)
	f.must(f.m.alarm(ctx, client.ActiveConnection(), pb.AlarmRequest_ACTIVATE))
	for range time.Tick(interval) {
		resp, err := client.TimeToLive(ctx, expired)
		if f.must(resp, err); resp.TTL < 0 {
			break
		}
	}
	defer f.m.keeper.close()
	f.must(nil, f.m.adoptLeases(ctx))
	for range 3 {
		f.m.keeper.renew(ctx)
	}
	if leases := f.m.keeper.leases; len(leases) != 1 || leases[int64(healthy)].ttl == 0 {
		t.Errorf("renewals: %v", leases)
	}
}

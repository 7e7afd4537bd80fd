//go:build integration

package command

import (
	"crypto/tls"
	"net/url"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/embed"
	"go.uber.org/zap"

	"github.com/latchkey-db/latchkey/latchkeytest"
)

func TestSnapshotSaveFromEtcdWithTLSAndLogin(t *testing.T) {
	t.Parallel()
	c := embed.NewConfig()
	c.Dir, c.ZapLoggerBuilder, c.BcryptCost = t.TempDir(), embed.NewZapLoggerBuilder(zap.NewNop()), 4
	c.ListenClientUrls, c.ClientAutoTLS = []url.URL{{Scheme: "https", Host: "127.0.0.1:0"}}, true
	c.ListenPeerUrls, c.EnableGRPCGateway = []url.URL{{Scheme: "http", Host: "127.0.0.1:0"}}, false
	etcd, err := embed.StartEtcd(c)
	if err != nil {
		t.Fatal(err)
	}
	defer etcd.Close()
	address := etcd.Clients[0].Addr().String()
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{address}, TLS: &tls.Config{InsecureSkipVerify: true}, Logger: zap.NewNop()})
	n := &liveNode{Server: &latchkeytest.Server{Client: client, Endpoint: silentEndpoint(t) + "," + address}, t: t, dir: t.TempDir()}
	n.must(client, err)
	defer client.Close()
	n.put("a", "value")
	n.requireLogin()
	n.run("--insecure-skip-tls-verify --user root:secret snapshot save @backup", 0, "Snapshot saved")
	n.run("snapshot status @backup --json", 0, `"totalKey":1`)
	n.run("snapshot save @other --insecure-transport=false --command-timeout 1s --endpoints "+address, 1, address)
}

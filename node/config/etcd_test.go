package config

import (
	"cmp"
	"os"
	"path/filepath"
	"strings"
	"testing"

	gocmp "github.com/google/go-cmp/cmp"
	"sigs.k8s.io/yaml"
)

// Discovery can also be asked for in a section of the file, and in the ways of earlier
// etcds.
func TestDiscoveryInFiles(t *testing.T) {
	for text, stops := range map[string]bool{
		"discovery-config: {token: a}":                                        true,
		"discovery-config: {client: {endpoints: [http://a:1]}, token: a}":     true,
		"discovery-config: {endpoints: [a]}":                                  true,
		"discovery-config: {client: {endpoints: [], dial-timeout: 5}}":        false,
		"discovery-config: {}":                                                false,
		"discovery-config:":                                                   false,
		"discovery: https://discovery.etcd.io/1":                              true,
		"discovery:\ndiscovery-fallback: proxy\ndiscovery-proxy:\nproxy: off": false,
		"proxy: 'on'":              true,
		"proxy: readonly":          true,
		"discovery-srv: ''":        false,
		"force-new-cluster: false": false,
		"unsafe-no-fsync: false":   false,
	} {
		c, err := Parse([]string{"--config-file", writeFile(t, text)}, nil)
		if (err != nil) != stops || err == nil && len(c.Warnings) != 0 {
			t.Errorf("%s: %+v, %v, want a refusal: %t, else no warning", text, c, err, stops)
		}
	}
}

// sampleFile is what etcd.conf.yml.sample of etcd sets.
const sampleFile = `
name: 'default'
data-dir:
wal-dir:
snapshot-count: 10000
heartbeat-interval: 100
election-timeout: 1000
quota-backend-bytes: 0
listen-peer-urls: http://localhost:2380
listen-client-urls: http://localhost:2379
max-snapshots: 5
max-wals: 5
cors:
initial-advertise-peer-urls: http://localhost:2380
advertise-client-urls: http://localhost:2379
discovery:
discovery-fallback: 'proxy'
discovery-proxy:
discovery-srv:
initial-cluster:
initial-cluster-token: 'etcd-cluster'
initial-cluster-state: 'new'
strict-reconfig-check: false
enable-pprof: true
proxy: 'off'
proxy-failure-wait: 5000
proxy-refresh-interval: 30000
proxy-dial-timeout: 1000
proxy-write-timeout: 5000
proxy-read-timeout: 0
client-transport-security:
  cert-file:
  key-file:
  client-cert-auth: false
  trusted-ca-file:
  auto-tls: false
peer-transport-security:
  cert-file:
  key-file:
  client-cert-auth: false
  trusted-ca-file:
  auto-tls: false
self-signed-cert-validity: 1
log-level: debug
logger: zap
log-outputs: [stderr]
force-new-cluster: false
auto-compaction-mode: periodic
auto-compaction-retention: "1"
cipher-suites: [
  TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
  TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384
]
tls-min-version: 'TLS1.2'
tls-max-version: 'TLS1.3'
`

// etcd's sample file starts a node, and of each of its keys alone nothing is said but
// where it asks for what has no effect.
func TestSampleFileOfEtcd(t *testing.T) {
	told := func(text string) (settings []string) {
		t.Helper()
		c, err := Parse([]string{"--config-file", writeFile(t, text)}, nil)
		if err != nil {
			t.Errorf("%s\n%v", text, err)
			return nil
		}
		for _, w := range c.Warnings {
			settings = append(settings, w.Setting)
		}
		return settings
	}
	if diff := gocmp.Diff([]string(nil), told(sampleFile)); diff != "" {
		t.Errorf("warnings about etcd's sample file (-want +got):\n%s", diff)
	}
	var keys map[string]any
	if err := yaml.Unmarshal([]byte(sampleFile), &keys); err != nil {
		t.Fatal(err)
	}
	for key, value := range keys {
		alone := map[string]any{key: value}
		if key == "listen-client-urls" {
			alone["advertise-client-urls"] = keys["advertise-client-urls"]
		}
		text, err := yaml.Marshal(alone)
		if err != nil {
			t.Fatal(err)
		}
		if got := told(string(text)); len(got) != 0 {
			t.Errorf("%s: warnings about %q", key, got)
		}
	}
}

// kubeadm's command line of etcd starts a node without a warning; one that joins a
// cluster is refused only where its directory is empty.
func TestKubeadmsFlags(t *testing.T) {
	dir := t.TempDir()
	flags := map[string]string{
		"name":                           "cp-1",
		"feature-gates":                  "InitialCorruptCheck=true",
		"listen-client-urls":             "https://127.0.0.1:2379,https://10.0.0.1:2379",
		"advertise-client-urls":          "https://10.0.0.1:2379",
		"listen-peer-urls":               "https://10.0.0.1:2380",
		"initial-advertise-peer-urls":    "https://10.0.0.1:2380",
		"data-dir":                       filepath.Join(dir, "etcd"),
		"cert-file":                      "/etc/kubernetes/pki/etcd/server.crt",
		"key-file":                       "/etc/kubernetes/pki/etcd/server.key",
		"trusted-ca-file":                "/etc/kubernetes/pki/etcd/ca.crt",
		"client-cert-auth":               "true",
		"peer-cert-file":                 "/etc/kubernetes/pki/etcd/peer.crt",
		"peer-key-file":                  "/etc/kubernetes/pki/etcd/peer.key",
		"peer-trusted-ca-file":           "/etc/kubernetes/pki/etcd/ca.crt",
		"peer-client-cert-auth":          "true",
		"snapshot-count":                 "10000",
		"listen-metrics-urls":            "http://127.0.0.1:2381",
		"watch-progress-notify-interval": "5s",
		"initial-cluster":                "cp-1=https://10.0.0.1:2380",
	}
	var args []string
	for name, value := range flags {
		args = append(args, "--"+name+"="+value)
	}
	for _, state := range []string{"", "--initial-cluster-state=new", "--initial-cluster-state=existing"} {
		c, err := Parse(append(args, strings.Fields(state)...), nil)
		if err != nil {
			t.Fatal(err)
		}
		if len(c.Warnings) != 0 {
			t.Errorf("warnings about kubeadm's flags: %q", c.Warnings)
		}
		if !c.InitialCorruptCheck || c.ClusterState != ClusterState(cmp.Or(strings.TrimPrefix(state, "--initial-cluster-state="), "new")) {
			t.Errorf("kubeadm's flags were not heeded: %+v", c)
		}
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) != 0 {
		t.Errorf("parsing left %v, %v", left, err)
	}
}

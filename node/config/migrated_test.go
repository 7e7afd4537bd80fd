package config

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"
)

const (
	peerTLSFile = `
listen-peer-urls: https://10.0.0.1:2380
peer-transport-security:
  cert-file: peer.crt
  key-file: peer.key
`
	clientTLSFile = `
listen-client-urls: https://10.0.0.1:2379
advertise-client-urls: https://10.0.0.1:2379
client-transport-security:
  cert-file: server.crt
  key-file: server.key
`
)

// The settings are written in the style of each installer.
func TestSettingsOfCommonInstallations(t *testing.T) {
	for name, tc := range map[string]struct{ flags, variables, file, warnings string }{
		"kubeadm with etcd 3.5": {flags: `--advertise-client-urls=https://10.0.0.1:2379 --cert-file=server.crt --client-cert-auth=true
			--data-dir=/var/lib/etcd --experimental-initial-corrupt-check=true --experimental-watch-progress-notify-interval=5s
			--initial-advertise-peer-urls=https://10.0.0.1:2380 --initial-cluster=cp=https://10.0.0.1:2380 --key-file=server.key
			--listen-client-urls=https://127.0.0.1:2379,https://10.0.0.1:2379 --listen-metrics-urls=http://127.0.0.1:2381
			--listen-peer-urls=https://10.0.0.1:2380 --name=cp --peer-cert-file=peer.crt --peer-client-cert-auth=true
			--peer-key-file=peer.key --peer-trusted-ca-file=ca.crt --snapshot-count=10000 --trusted-ca-file=ca.crt`},
		"Debian": {
			variables: `ETCD_NAME=host ETCD_DATA_DIR=/var/lib/etcd/default DAEMON_ARGS= ETCD_DEBUG=false ETCD_UNSUPPORTED_ARCH=arm`,
			warnings:  "ETCD_DEBUG ETCD_UNSUPPORTED_ARCH",
		},
		"Bitnami": {
			variables: `ETCD_NAME=etcd-0 ETCD_DATA_DIR=/bitnami/etcd/data ETCD_LOG_LEVEL=info ETCD_ON_K8S=yes ETCD_START_FROM_SNAPSHOT=no
			ETCD_DISASTER_RECOVERY=no ETCD_ROOT_PASSWORD=secret ETCD_AUTH_TOKEN=jwt,priv-key=jwt.pem,sign-method=RS256,ttl=10m
			ETCD_ADVERTISE_CLIENT_URLS=http://etcd-0.etcd-headless:2379,http://etcd:2379 ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379
			ETCD_INITIAL_ADVERTISE_PEER_URLS=http://etcd-0.etcd-headless:2380 ETCD_LISTEN_PEER_URLS=http://0.0.0.0:2380
			ETCD_INITIAL_CLUSTER_TOKEN=etcd-cluster-k8s ETCD_INITIAL_CLUSTER_STATE=new ETCD_CLUSTER_DOMAIN=etcd-headless
			ETCD_INITIAL_CLUSTER=etcd-0=http://etcd-0.etcd-headless:2380,etcd-1=http://etcd-1.etcd-headless:2380 ETCD_PORT=tcp://10.96.0.7:2379`,
			warnings: "ETCD_CLUSTER_DOMAIN ETCD_DISASTER_RECOVERY ETCD_ON_K8S ETCD_PORT ETCD_ROOT_PASSWORD ETCD_START_FROM_SNAPSHOT",
		},
		"Kubespray": {
			variables: `ETCD_DATA_DIR=/var/lib/etcd ETCD_ADVERTISE_CLIENT_URLS=https://10.0.0.1:2379 ETCD_NAME=etcd1 ETCD_PROXY=off
			ETCD_INITIAL_ADVERTISE_PEER_URLS=https://10.0.0.1:2380 ETCD_INITIAL_CLUSTER_STATE=existing ETCD_METRICS=basic
			ETCD_LISTEN_CLIENT_URLS=https://10.0.0.1:2379,https://127.0.0.1:2379 ETCD_ELECTION_TIMEOUT=5000 ETCD_HEARTBEAT_INTERVAL=250
			ETCD_INITIAL_CLUSTER_TOKEN=k8s_etcd ETCD_LISTEN_PEER_URLS=https://10.0.0.1:2380 ETCD_AUTO_COMPACTION_RETENTION=8
			ETCD_INITIAL_CLUSTER=etcd1=https://10.0.0.1:2380,etcd2=https://10.0.0.2:2380 ETCD_MAX_SNAPSHOTS=5 ETCD_MAX_WALS=5 ETCD_ENABLE_V2=true
			ETCD_TRUSTED_CA_FILE=ca.pem ETCD_CERT_FILE=member.pem ETCD_KEY_FILE=member-key.pem ETCD_CLIENT_CERT_AUTH=true
			ETCD_PEER_TRUSTED_CA_FILE=ca.pem ETCD_PEER_CERT_FILE=member.pem ETCD_PEER_KEY_FILE=member-key.pem ETCD_PEER_CLIENT_CERT_AUTH=True
			ETCD_EXPERIMENTAL_INITIAL_CORRUPT_CHECK=True ETCD_EXPERIMENTAL_WATCH_PROGRESS_NOTIFY_INTERVAL=5s ETCDCTL_CACERT=ca.pem`,
			warnings: "ETCD_ENABLE_V2",
		},
		"k3s": {file: clientTLSFile + "  client-cert-auth: true\n  trusted-ca-file: ca.crt" + peerTLSFile + `  client-cert-auth: true
  trusted-ca-file: ca.crt
election-timeout: 5000
heartbeat-interval: 500
experimental-initial-corrupt-check: true
experimental-watch-progress-notify-interval: 5000000000
listen-client-http-urls: https://127.0.0.1:2382
log-outputs: [stderr]
logger: zap
socket-options: {reuse-address: true, reuse-port: true}
`},
		"Patroni guide": {
			variables: `ETCD_NAME=pg1 ETCD_LISTEN_PEER_URLS=http://10.0.0.1:2380 ETCD_LISTEN_CLIENT_URLS=http://localhost:2379,http://10.0.0.1:2379
			ETCD_INITIAL_ADVERTISE_PEER_URLS=http://10.0.0.1:2380 ETCD_INITIAL_CLUSTER=pg1=http://10.0.0.1:2380,pg2=http://10.0.0.2:2380
			ETCD_ADVERTISE_CLIENT_URLS=http://10.0.0.1:2379 ETCD_ENABLE_V2=true ETCD_INITIAL_ELECTION_TICK_ADVANCE=false ETCD_AUTO_COMPACTION_RETENTION=1`,
			warnings: "ETCD_INITIAL_ELECTION_TICK_ADVANCE ETCD_ENABLE_V2",
		},
		"former sample": {file: clientTLSFile + "  ca-file:\n  client-cert-auth: true\n  trusted-ca-file: ca.crt" + peerTLSFile + `  peer-client-cert-auth: true
  trusted-ca-file: ca.crt
  auto-tls: false
debug: false
log-package-levels:
`, warnings: "client-transport-security.ca-file debug log-package-levels peer-transport-security.peer-client-cert-auth"},
	} {
		t.Run(name, func(t *testing.T) {
			args := strings.Fields(tc.flags)
			if tc.file != "" {
				args = []string{"--config-file", writeFile(t, tc.file)}
			}
			c := parse(t, strings.Fields(tc.variables), args...)
			var warned []string
			for _, w := range c.Warnings {
				warned = append(warned, w.Setting)
			}
			if got := strings.Join(warned, " "); got != tc.warnings {
				t.Errorf("warnings %q, want %s", c.Warnings, tc.warnings)
			}
			if asks := strings.Contains(strings.ToLower(fmt.Sprint(tc)), "experimental"); asks != c.InitialCorruptCheck || asks != (c.ProgressInterval == 5*time.Second) {
				t.Errorf("initial corruption check %t, progress interval %v", c.InitialCorruptCheck, c.ProgressInterval)
			}
		})
	}
}

func TestExperimentalNames(t *testing.T) {
	for name, applied := range map[string]func(*Config) bool{
		"corrupt-check-time=7s":                  func(c *Config) bool { return c.CorruptCheckTime == 7*time.Second },
		"compact-hash-check-enabled=true":        func(c *Config) bool { return c.CompactHashCheck },
		"peer-skip-client-san-verification=true": func(c *Config) bool { return c.PeerTLS.AnyAddress },
		"enable-lease-checkpoint=true":           func(c *Config) bool { return strings.Contains(fmt.Sprint(c.Warnings), "has no effect") },
		"compaction-batch-limit=7":               func(c *Config) bool { return strings.Contains(fmt.Sprint(c.Warnings), "has no effect") },
	} {
		name, value, _ := strings.Cut("experimental-"+name, "=")
		for form, c := range map[string]*Config{
			"flag":     parse(t, nil, "--"+name+"="+value),
			"variable": parse(t, []string{envName("ETCD_", name) + "=" + value}),
			"key":      parse(t, nil, "--config-file", writeFile(t, name+": "+value)),
		} {
			if !applied(c) {
				t.Errorf("the %s %s has no effect", form, name)
			}
		}
	}
	if !parse(t, []string{"ETCD_EXPERIMENTAL_PEER_SKIP_CLIENT_SAN_VERIFICATION=true"}, packagedFile).PeerTLS.AnyAddress {
		t.Error("a critical variable has no effect beside a file")
	}
	for _, c := range []*Config{
		parse(t, []string{"ETCD_EXPERIMENTAL_WATCH_PROGRESS_NOTIFY_INTERVAL=2s", "ETCD_WATCH_PROGRESS_NOTIFY_INTERVAL=1s", "ETCD_CORRUPT_CHECK_TIME=1s"}),
		parse(t, nil, "--config-file", writeFile(t, "corrupt-check-time: 1s\nexperimental-corrupt-check-time: 2s\nwatch-progress-notify-interval: 1s")),
	} {
		if c.ProgressInterval != time.Second || c.CorruptCheckTime != time.Second {
			t.Errorf("the experimental name wins: %v, %v", c.ProgressInterval, c.CorruptCheckTime)
		}
	}
	if parse(t, nil, "--feature-gates=InitialCorruptCheck=false", "--experimental-initial-corrupt-check").InitialCorruptCheck {
		t.Error("the experimental flag wins over the feature gate")
	}
}

// earlierFileKeys are the keys that etcd 3.5 or 3.6 reads from a file and etcd 3.7 does not.
var earlierFileKeys = strings.Fields(`
	discovery discovery-fallback discovery-proxy enable-v2 experimental-bootstrap-defrag-threshold-megabytes
	experimental-compact-hash-check-enabled experimental-compact-hash-check-time experimental-compaction-batch-limit
	experimental-compaction-sleep-interval experimental-corrupt-check-time experimental-distributed-tracing-address
	experimental-distributed-tracing-instance-id experimental-distributed-tracing-sampling-rate
	experimental-distributed-tracing-service-name experimental-downgrade-check-time
	experimental-enable-distributed-tracing experimental-enable-lease-checkpoint
	experimental-enable-lease-checkpoint-persist experimental-enable-v2v3 experimental-initial-corrupt-check
	experimental-memory-mlock experimental-peer-skip-client-san-verification experimental-snapshot-catch-up-entries
	experimental-stop-grpc-service-on-defrag experimental-txn-mode-write-with-shared-buffer
	experimental-warning-apply-duration experimental-warning-unary-request-duration
	experimental-watch-progress-notify-interval proxy proxy-dial-timeout proxy-failure-wait proxy-read-timeout
	proxy-refresh-interval proxy-write-timeout`)

func TestKnowsEveryFileKeyOfEarlierEtcds(t *testing.T) {
	p := newParser(newConfig())
	for _, key := range earlierFileKeys {
		if p.keyOption(key) == nil {
			t.Errorf("etcd's key %s is unknown", key)
		}
	}
}

func TestCatchUpEntriesKey(t *testing.T) {
	for file, want := range map[string]uint64{
		"experimental-snapshot-catch-up-entries: 7":                              7,
		"experimental-snapshot-catchup-entries: 7":                               7,
		"experimental-snapshot-catch-up-entries: 7\nsnapshot-catchup-entries: 8": 8,
	} {
		c := parse(t, nil, "--config-file", writeFile(t, file))
		if c.SnapshotCatchUpEntries != want || len(c.Warnings) > 0 {
			t.Errorf("%q sets %d with the warnings %q, want %d", file, c.SnapshotCatchUpEntries, c.Warnings, want)
		}
	}
}

func TestOnlyHarmfulMisspellingsAreRefused(t *testing.T) {
	initialized := t.TempDir()
	if err := os.WriteFile(initialized+"/node.json", []byte(`{"format":2,"whole":true}`), 0o600); err != nil {
		t.Fatal(err)
	}
	for file, refused := range map[string]bool{
		peerTLSFile + "  peer-client-cert-auth: true":                                    true,
		peerTLSFile + "  peer-client-cert-auth: true\n  trusted-ca-file: ca":             false,
		peerTLSFile + "  peer-client-cert-auth: true\n  client-cert-auth: true":          false,
		peerTLSFile + "  peer-trusted-ca-file: ca":                                       true,
		clientTLSFile + "client-cert-auth: true":                                         true,
		clientTLSFile + "  trusted-ca-file: ca\nclient-cert-auth: true":                  false,
		"cert-file: a\npeer-transport-security: {peer-client-cert-auth: true}":           false,
		"auto_compaction_retention: 1":                                                   false,
		"enable_pprof: true":                                                             false,
		"enable_grpc_gateway: false":                                                     true,
		"backup_url: /backups":                                                           true,
		"backup_keep: 99":                                                                true,
		"initial_cluster_state: existing":                                                true,
		"initial_cluster_state: existing\ndata-dir: " + initialized:                      false,
		"initial_cluster_token: a\ndata-dir: " + initialized:                             false,
		"hold_cluster_version: true\ndata-dir: " + initialized:                           true,
		"initial_cluster_token: a\nchange-cluster-token: true\ndata-dir: " + initialized: true,
	} {
		c, err := Parse([]string{"--config-file", writeFile(t, file)}, nil)
		if strings.Contains(fmt.Sprint(err), "unknown configuration key") != refused || !refused && (err != nil || len(c.Warnings) == 0) {
			t.Errorf("%s\n%v; want a refusal: %t, else a warning", file, err, refused)
		}
	}
	if c := parse(t, []string{"ETCD_AUTO_COMPACTION_RETENSION=1"}); len(c.Warnings) != 1 {
		t.Errorf("warnings %q", c.Warnings)
	}
}

package config

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

const packagedFile = "--config-file=../../deploy/debian/latchkey.yaml"

func TestCriticalSettingsApplyBesideAFile(t *testing.T) {
	for setting, applied := range map[string]func(*Config) bool{
		"hold-cluster-version=true":      func(c *Config) bool { return c.HoldClusterVersion },
		"initial-cluster-token=secret":   func(c *Config) bool { return c.ClusterToken == "secret" },
		"initial-cluster-state=existing": func(c *Config) bool { return c.ClusterState == ExistingCluster },
		"log-shards=3":                   func(c *Config) bool { return c.LogShards == 3 },
		"client-cert-auth=true":          func(c *Config) bool { return c.ClientTLS.ClientCertAuth },
		"peer-crl-file=crl":              func(c *Config) bool { return c.PeerTLS.CRLFile == "crl" },
		"enable-grpc-gateway=false":      func(c *Config) bool { return !c.EnableGateway },
		"backup-keep=99":                 func(c *Config) bool { return c.Backup.Keep == 99 },
	} {
		name, value, _ := strings.Cut(setting, "=")
		if !applied(parse(t, []string{envName("LATCHKEY_", name) + "=overridden"}, packagedFile, "--"+setting)) {
			t.Errorf("--%s has no effect", setting)
		}
		for _, prefix := range envPrefixes {
			if variable := envName(prefix, name); !applied(parse(t, []string{variable + "=" + value}, packagedFile)) {
				t.Errorf("%s has no effect", variable)
			}
		}
	}
}

func TestOtherSettingsAreIgnoredBesideAFile(t *testing.T) {
	environ := []string{"ETCD_DATA_DIR=elsewhere", "ETCD_MAX_TXN_OPS=invalid", "ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379", "ETCD_BACKUP_DIR=x", "ETCD_PORT=1"}
	got, want := parse(t, environ, packagedFile, "--listen-peer-urls=http://localhost:1"), parse(t, nil, packagedFile)
	if text := fmt.Sprint(got.Warnings); !strings.Contains(text, "ETCD_DATA_DIR, ETCD_LISTEN_CLIENT_URLS, --listen-peer-urls, ETCD_MAX_TXN_OPS") {
		t.Errorf("warnings: %s", text)
	}
	got.Warnings = want.Warnings
	if diff := cmp.Diff(want, got, cmp.AllowUnexported(Config{})); diff != "" {
		t.Error(diff)
	}
}

func TestCriticalSettingsAreNeverDropped(t *testing.T) {
	for _, tc := range []struct{ file, variable, want string }{
		{"hold-cluster-version: true", "LATCHKEY_HOLD_CLUSTER_VERSION=1", ""},
		{"hold-cluster-version: false", "LATCHKEY_HOLD_CLUSTER_VERSION=true", "conflicts"},
		{"name: a", "LATCHKEY_HOLD_CLUSTER_VERSION=yes", "must be true or false"},
		{"initial-cluster-token: s3cret1", "ETCD_INITIAL_CLUSTER_TOKEN=s3cret2", "conflicts"},
		{"listen-peer-urls: http://127.0.0.1:1", "LATCHKEY_LISTEN_PEER_URLS=https://127.0.0.1:1", "conflicts"},
		{"listen-peer-urls: http://0.0.0.0:1", "LATCHKEY_LISTEN_PEER_URLS=http://127.0.0.1:1", "conflicts"},
		{"name: a", "ETCD_DISCOVERY_SRV=example.com", "not supported"},
		{"initial-cluster: a=http://localhost:2380", "ETCD_NAME=a", "ETCD_NAME"},
		{"name: a", "LATCHKEY_HOLD_CLUSTER_VERSIOM=true", "use LATCHKEY_HOLD_CLUSTER_VERSION"},
		{"", "LATCHKEY_INITIAL_CLUSTER_TOKEN_FILE=s3cret", "use LATCHKEY_INITIAL_CLUSTER_TOKEN"},
		{clientTLSFile, "ETCD_CLIENT_CERT_ALLOWED_CN=a", "use the key client-transport-security.allowed-cn"},
		{"hold_cluster_version: true", "", "use the key hold-cluster-version"},
		{"--hold-cluster-version: true", "", "use the key hold-cluster-version"},
		{"initialClusterToken: s3cret", "", "use the key initial-cluster-token"},
		{"peer-transport-security: {initial-cluster-token: s3cret}", "", "use the key initial-cluster-token"},
		{"client-cert-auth: false", "", ""},
		{clientTLSFile + "client-cert-auth: true", "", "use the key client-transport-security.client-cert-auth"},
		{peerTLSFile + "  trusted-ca-fiel: a", "", "use the key peer-transport-security.trusted-ca-file"},
		{"hold-cluster-version: true\nhold-cluster-version: false", "", "more than once"},
		{"hold-cluster-version: true\nhold-cluster-version: true\n---\n", "", ""},
		{"name: a\n---\nhold-cluster-version: true", "", "after a --- line"},
		{"client-transport-security: {client-cert-auth: true, client-cert-auth: false}", "", "more than once"},
		{clientTLSFile + "client-crl-file: a", "", "use LATCHKEY_CLIENT_CRL_FILE"},
		{peerTLSFile + "  crl-file: a", "", "use LATCHKEY_PEER_CRL_FILE"},
		{"peer-transport-security: {trusted-ca-file: a}\npeer-transport-security: {auto-tls: true}", "", "more than once"},
	} {
		var args []string
		if tc.file != "" {
			args = []string{"--config-file", writeFile(t, tc.file)}
		}
		_, err := Parse(args, []string{tc.variable})
		var usage *UsageError
		if text := fmt.Sprint(err); errors.As(err, &usage) != (tc.want != "") || !strings.Contains(text, tc.want) || strings.Contains(text, "s3cret") {
			t.Errorf("%q with %q: %v, want %q", tc.file, tc.variable, err, tc.want)
		}
	}
}

func TestPeerCertificatesOnAPlainURLWarn(t *testing.T) {
	if c := parse(t, nil, "--peer-trusted-ca-file=ca", "--listen-peer-urls=http://0.0.0.0:1"); !strings.Contains(fmt.Sprint(c.Warnings), "does not use TLS") {
		t.Errorf("warnings %q", c.Warnings)
	}
}

package config

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/latchkey-db/latchkey/internal/test/testtext"
)

func parseFile(t *testing.T, text string, environ ...string) (*Config, error) {
	t.Helper()
	return Parse([]string{"--config-file", writeFile(t, text)}, environ)
}

func TestTextIsReadAsWritten(t *testing.T) {
	for _, text := range []string{
		"010", "0x1F", "1_000", "1.10", "1e3", "+1", ".inf", "no", "y", "True", "2027-01-09", "1:30", "a#b", "a!b&c",
		"12345678901234567890123456789012", "12345678901234567890123456789013",
	} {
		c, err := parseFile(t, fmt.Sprintf("name: %s\ninitial-cluster-token: %[1]s # a comment\nlog-outputs: [%[1]s]", text))
		if err != nil {
			t.Errorf("%s: %v", text, err)
		} else if c.Name != text || c.ClusterToken != text || c.LogOutputs[0] != text {
			t.Errorf("%s became %q, %q and %q", text, c.Name, c.ClusterToken, c.LogOutputs)
		}
	}
}

func TestYAMLSyntaxInAValueIsRefused(t *testing.T) {
	for _, key := range []string{"initial-cluster-token", "name", "peer-transport-security:\n  trusted-ca-file"} {
		for _, text := range []string{
			"!s3cret", "!!s3cret", "!s3cret x", "! s3cret", "&s3cret", "&s3cret x", "#s3cret", "*s3cret", "@s3cret", "[s3cret]", "{s3cret}",
		} {
			for _, rest := range []string{"", "\n", "\r\nmax-txn-ops: 5\r\n"} {
				_, err := parseFile(t, key+": "+text+rest)
				if got := fmt.Sprint(err); !strings.Contains(got, "quotes") || strings.Contains(got, "s3cret") {
					t.Errorf("%q: %v", key+": "+text+rest, err)
				}
			}
			if _, err := parseFile(t, key+": '"+text+"'"); err != nil {
				t.Errorf("%s: %s in quotes: %v", key, text, err)
			}
		}
	}
}

func TestYAMLThatEtcdReadsKeepsItsMeaning(t *testing.T) {
	c, err := parseFile(t, `---
name: &name n1
zone: *name
data-dir: # the default
wal-dir: #/unused
cors: null
initial-cluster-token: !!str 010
enable-pprof: yes
strict-reconfig-check: Off
proxy: no
quota-backend-bytes: 8.589934592e+09
election-timeout: 2_000
corrupt-check-time: 3.6e+12
compact-hash-check-time: 0
warning-unary-request-duration: 50000000
backend-batch-interval: 100
client-transport-security: &tls {trusted-ca-file: ca, key-file: a}
peer-transport-security:
  <<: *tls
  key-file: b
---
`)
	if err != nil {
		t.Fatal(err)
	}
	got := []any{
		c.Zone, c.DataDir, c.ClusterToken, c.EnablePprof, c.StrictReconfigCheck, c.QuotaBytes, c.ElectionTimeout,
		c.CorruptCheckTime, c.CompactHashCheckTime, c.SlowRequest, c.PeerTLS.TrustedCAFile, c.PeerTLS.KeyFile,
	}
	want := []any{"n1", "n1.latchkey", "010", true, false, int64(8 << 30), 2 * time.Second, time.Hour, time.Duration(0), 50 * time.Millisecond, "ca", "b"}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}

func TestEmptyTokenIsRefused(t *testing.T) {
	refused := func(args, environ []string) {
		t.Helper()
		if _, err := Parse(args, environ); !strings.Contains(fmt.Sprint(err), "is empty") {
			t.Errorf("%q, %q: %v", args, environ, err)
		}
	}
	for _, text := range []string{"", "''", "' '", "~", "null", "# a comment", "|"} {
		refused([]string{"--config-file", writeFile(t, "initial-cluster-token: "+text)}, nil)
	}
	for _, args := range [][]string{nil, {packagedFile}} {
		for _, text := range []string{"", "\n"} {
			refused(append(args, "--initial-cluster-token="+text), nil)
			refused(args, []string{"LATCHKEY_INITIAL_CLUSTER_TOKEN=" + text})
			refused(args, []string{"ETCD_INITIAL_CLUSTER_TOKEN=" + text})
		}
	}
	// An empty variable or key is harmless if the token comes from elsewhere.
	parse(t, []string{"LATCHKEY_INITIAL_CLUSTER_TOKEN="}, "--initial-cluster-token=a")
	parse(t, []string{"LATCHKEY_INITIAL_CLUSTER_TOKEN=a"}, "--config-file", writeFile(t, "initial-cluster-token:"))
}

func TestNothingInAFileIsSilentlyMisread(t *testing.T) {
	for text, want := range map[string]string{
		"corrupt-check-time: 3600":      "add a unit",
		"corrupt-check-time: 3600000":   "add a unit",
		"auto-restore-grace: 120":       "add a unit",
		"name: a\n---\ndata-dir: b":     "after a --- line",
		"---\n# nothing\n---\nname: a":  "after a --- line",
		"name: a\n---\ndata-dir: [":     "parse configuration file",
		"name: a # caf\xe9":             "save it as UTF-8",
		"a\x00:\x00 \x00b\x00":          "save it as UTF-8",
		"log-outputs: &loop [a, *loop]": "nested",
	} {
		if _, err := parseFile(t, text); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%q: %v, want %q", text, err, want)
		}
	}
}

func TestListsMayHaveSpaces(t *testing.T) {
	c, err := parseFile(t, `name: b
initial-cluster: a=http://localhost:1, b = http://localhost:2380 ,
  c=http://localhost:3
cipher-suites: TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256, TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384
auth-token: jwt, sign-method=HS256, priv-key=k
preferred-leaders: node=a, node=b
peer-transport-security: {allowed-cn: "a, b c"}
`)
	if err != nil {
		t.Fatal(err)
	}
	if c.InitialCluster.String() != "a=http://localhost:1,b=http://localhost:2380,c=http://localhost:3" ||
		c.AuthToken != "jwt,sign-method=HS256,priv-key=k" || !slices.Equal(c.PeerTLS.AllowedCNs, []string{"a", "b c"}) {
		t.Errorf("%s, %q, %q", c.InitialCluster, c.AuthToken, c.PeerTLS.AllowedCNs)
	}
}

func TestFilesAsEditorsSaveThem(t *testing.T) {
	for name, zone := range testtext.Variants("east\n") {
		file := testtext.Variants("name: né\nzone-file: " + writeFile(t, zone) + "\n")[name]
		if c, err := parseFile(t, file); err != nil {
			t.Errorf("%s: %v", name, err)
		} else if c.Name != "né" || c.Zone != "east" {
			t.Errorf("%s: name %q, zone %q", name, c.Name, c.Zone)
		}
	}
}

// etcd and release 1.3 read these values as numbers and Booleans.
func TestDataUnderAConvertedNameIsNotAbandoned(t *testing.T) {
	for text, dir := range map[string]string{
		"name: 010": "8.latchkey", "name: no": "false.etcd", "name: 12e34": "1.2e+35.latchkey", "data-dir: 1.10": "1.1", "data-dir: 010": "8",
	} {
		t.Chdir(t.TempDir())
		if err := os.MkdirAll(filepath.Join(dir, "data"), 0o700); err != nil {
			t.Fatal(err)
		}
		if _, err := parseFile(t, text); !strings.Contains(fmt.Sprint(err), dir+" exists") {
			t.Errorf("%s: %v", text, err)
		}
		if _, err := parseFile(t, "name: 010\ndata-dir: '"+dir+"'"); err != nil {
			t.Error(err)
		}
	}
}

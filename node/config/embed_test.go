//go:build integration

package config

import (
	"errors"
	"flag"
	"reflect"
	"slices"
	"strings"
	"testing"

	"go.etcd.io/etcd/server/v3/embed"
	"sigs.k8s.io/yaml"
)

// differs lists the settings whose default is not etcd's, with the reason.
var differs = map[string]string{
	"cors":                             "closed: any web page could use an unprotected node on its reader's machine",
	"snapshot-count":                   "each compaction flushes the state, and the log is bounded by size too",
	"distributed-tracing-service-name": "traces should name this product",
	"log-format":                       "for people",
	"initial-cluster":                  "made from the name and the peer URLs",
	"v2-deprecation":                   "does nothing, and etcd leaves it out of the flags that are looked at",
}

// etcdFlags returns etcd's own flags, and those that its main package adds.
func etcdFlags() *flag.FlagSet {
	fs := flag.NewFlagSet("etcd", flag.ContinueOnError)
	embed.NewConfig().AddFlags(fs)
	fs.String("config-file", "", "")
	fs.String("discovery-fallback", "exit", "")
	fs.String("initial-cluster-state", "new", "")
	fs.String("v2-deprecation", "write-only-drop-data", "")
	fs.Bool("version", false, "")
	return fs
}

func TestKnowsEveryFlagOfEtcd(t *testing.T) {
	p := newParser(newConfig())
	etcdFlags().VisitAll(func(f *flag.Flag) {
		o := p.byName[f.Name]
		if o == nil || o.fileOnly {
			t.Errorf("etcd's --%s is unknown", f.Name)
			return
		}
		got := o.value.String()
		if _, ok := differs[f.Name]; ok {
			return
		}
		if got != f.DefValue {
			t.Errorf("--%s defaults to %q, in etcd to %q", f.Name, got, f.DefValue)
		}
		b, ok := f.Value.(interface{ IsBoolFlag() bool })
		if isSwitch := ok && b.IsBoolFlag(); isSwitch != (o.value.kind() == kindSwitch) {
			t.Errorf("--%s may stand without a value: %t, in etcd %t", f.Name, !isSwitch, isSwitch)
		}
	})
}

// deciding are etcd's settings that decide who belongs together or what is kept, with a
// value that asks for it. Those that can't be done here stop the start.
var deciding = map[string]struct {
	value string
	stops bool
}{
	"name":                        {"n", false},
	"data-dir":                    {"d", false},
	"wal-dir":                     {"d", false}, // a warning: the log is kept, in the data directory
	"initial-cluster":             {"default=http://localhost:2380", false},
	"initial-cluster-state":       {"existing", false}, // stops where the directory holds no node
	"initial-cluster-token":       {"t", false},
	"initial-advertise-peer-urls": {"http://localhost:1", false},
	"discovery-srv":               {"example.com", true},
	"discovery-srv-name":          {"n", true},
	"discovery-endpoints":         {"http://example.com:2379", true},
	"discovery-token":             {"t", true},
	"force-new-cluster":           {"true", false},
	"unsafe-no-fsync":             {"true", false},
}

// others are etcd's settings that decide neither; those of discovery only tune it.
var others = strings.Fields(`
	advertise-client-urls auth-token auth-token-ttl auto-compaction-mode auto-compaction-retention auto-tls
	backend-batch-interval backend-batch-limit backend-bbolt-freelist-type bcrypt-cost
	bootstrap-defrag-threshold-megabytes cert-file cipher-suites client-cert-allowed-hostname client-cert-auth
	client-cert-file client-crl-file client-key-file compact-hash-check-time compaction-batch-limit
	compaction-sleep-interval config-file corrupt-check-time cors discovery-cacert discovery-cert
	discovery-dial-timeout discovery-fallback discovery-insecure-skip-tls-verify discovery-insecure-transport
	discovery-keepalive-time discovery-keepalive-timeout discovery-key discovery-password discovery-request-timeout
	discovery-user distributed-tracing-address distributed-tracing-instance-id distributed-tracing-sampling-rate
	distributed-tracing-service-name downgrade-check-time election-timeout enable-distributed-tracing
	enable-grpc-gateway enable-log-rotation enable-pprof feature-gates grpc-keepalive-interval
	grpc-keepalive-min-time grpc-keepalive-timeout heartbeat-interval host-whitelist
	initial-election-tick-advance key-file listen-client-http-urls listen-client-urls listen-metrics-urls
	listen-peer-urls log-format log-level log-outputs log-rotation-config-json logger max-concurrent-streams
	max-learners max-request-bytes max-snapshots max-txn-ops max-wals memory-mlock metrics peer-auto-tls
	peer-cert-allowed-cn peer-cert-allowed-hostname peer-cert-file peer-client-cert-auth peer-client-cert-file
	peer-client-key-file peer-crl-file peer-key-file peer-skip-client-san-verification peer-trusted-ca-file
	pre-vote quota-backend-bytes raft-read-timeout raft-write-timeout self-signed-cert-validity
	snapshot-catchup-entries snapshot-count socket-reuse-address socket-reuse-port strict-reconfig-check
	tls-max-version tls-min-version trusted-ca-file v2-deprecation version warning-apply-duration
	warning-unary-request-duration watch-progress-notify-interval`)

// Every flag of etcd is either one that decides, or known not to; one that a later etcd
// adds is in neither list. What decides and can't be done stops the start, however it is
// given.
func TestEveryFlagOfEtcdIsJudged(t *testing.T) {
	etcdFlags().VisitAll(func(f *flag.Flag) {
		row, decides := deciding[f.Name]
		if decides == slices.Contains(others, f.Name) {
			t.Errorf("--%s is in both lists, or in none", f.Name)
			return
		}
		if !decides {
			return
		}
		starts := []struct{ args, environ []string }{
			{args: []string{"--" + f.Name + "=" + row.value}},
			{environ: []string{envName("ETCD_", f.Name) + "=" + row.value}},
			{environ: []string{envName("LATCHKEY_", f.Name) + "=" + row.value}},
		}
		var value any = row.value
		if row.value == "true" {
			value = true
		}
		file, err := yaml.Marshal(map[string]any{f.Name: value})
		if err != nil {
			t.Fatal(err)
		}
		starts = append(starts, struct{ args, environ []string }{args: []string{"--config-file", writeFile(t, string(file))}})
		for _, s := range starts {
			_, err := Parse(s.args, s.environ)
			var usage *UsageError
			if stops := errors.As(err, &usage) && strings.Contains(err.Error(), "is not supported"); stops != row.stops || !stops && err != nil {
				t.Errorf("%q, %q: %v, want a refusal: %t", s.args, s.environ, err, row.stops)
			}
		}
	})
}

// fileKeys returns the keys that etcd reads from a file, with dots between levels.
func fileKeys(t *testing.T) []string {
	t.Helper()
	var keys []string
	c := reflect.TypeFor[embed.Config]()
	for field := range c.Fields() {
		key, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		switch key {
		case "", "-":
		case "grpc-additional-server-options": // code, which no file can hold
		case "socket-options":
			o := field.Type
			for field := range o.Fields() {
				inner, _, _ := strings.Cut(field.Tag.Get("json"), ",")
				keys = append(keys, key+"."+inner)
			}
		default:
			keys = append(keys, key)
		}
	}
	// These are read into fields that embed does not export.
	keys = append(keys, "listen-peer-urls", "listen-client-urls", "listen-client-http-urls", "initial-advertise-peer-urls",
		"advertise-client-urls", "cors", "host-whitelist", "feature-gates")
	for _, side := range []string{"client", "peer"} {
		for key := range strings.FieldsSeq(`cert-file key-file client-cert-file client-key-file client-cert-auth trusted-ca-file
			auto-tls allowed-cn allowed-hostname skip-client-san-verification`) {
			keys = append(keys, side+"-transport-security."+key)
		}
	}
	return keys
}

func TestKnowsEveryFileKeyOfEtcd(t *testing.T) {
	p := newParser(newConfig())
	for _, key := range fileKeys(t) {
		if p.keyOption(key) == nil {
			t.Errorf("etcd's key %s is unknown", key)
		}
	}
}

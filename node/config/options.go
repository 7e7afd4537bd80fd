package config

import (
	"encoding/json"
	"math"
	"slices"
	"strings"
	"time"
)

// option is one setting.
type option struct {
	// name is the flag, and in upper case the environment variable.
	name  string
	value value
	// help says what the setting does, without a full stop.
	help string
	// idle says why the setting has no effect, and is empty if it has one. A value that requests something causes one
	// warning.
	idle string
	// absent says why a node cannot start with a value that requests something: the setting decides the cluster's
	// membership or which data is kept, and Latchkey does not implement it.
	absent string
	// asks reports whether a value, in the option's own form, asks for something; nil for
	// whether it is not the default.
	asks func(string) bool
	// normal is the value's text before anything was set.
	normal string
	// key is the setting's key in a configuration file, with dots between levels. If empty, it is the name. noKey means
	// that files cannot set it.
	key string
	// fileOnly settings are neither flags nor environment variables, flagOnly ones
	// nothing but flags.
	fileOnly, flagOnly bool
	// critical settings are never ignored. The parser sets it; see isCritical.
	critical bool
}

const (
	noKey = "-"

	// maxBudget keeps sums of budgets from overflowing.
	maxBudget = 1 << 50

	// obsolete is the title of the group that the help text leaves out.
	obsolete = "Obsolete"
)

// group is a chapter of the help text.
type group struct {
	title   string
	options []option
}

// Reasons of settings that do nothing.
const (
	idleBackend   = "Latchkey does not use etcd's storage backend"
	idleLog       = "the Raft log is stored in the data directory and compacted automatically"
	idleDials     = "the HTTP gateway runs in process and needs no client certificate"
	idleDiscovery = "discovery is not supported"
	idleLearners  = "a cluster allows one learner at a time"
	idleDeadPeers = "peer connection timeouts are derived from --election-timeout"
	idleAlways    = "it is always enabled"
	idleRotation  = "log rotation is not built in; use journald or logrotate"
	idleGone      = "it is obsolete and etcd ignores it too"
	idleProxy     = "etcd's v2 proxy is not supported"
)

// Reasons of settings that stop the start.
const (
	absentDiscovery = "list all nodes in --initial-cluster"
	absentProxy     = "Latchkey has no proxy mode; connect clients to any node directly"
)

// never is option.asks of a setting that asks for nothing by itself.
func never(string) bool { return false }

// asksProxy reports whether etcd's old proxy is asked for.
func asksProxy(mode string) bool {
	return !slices.Contains([]string{"", "off", "no", "false"}, strings.ToLower(mode))
}

// asksDiscovery reports whether the section of a file names a discovery service.
func asksDiscovery(section string) bool {
	var d struct {
		Token     string   `json:"token"`
		Endpoints []string `json:"endpoints"`
		Client    struct {
			Endpoints []string `json:"endpoints"`
		} `json:"client"`
	}
	err := json.Unmarshal([]byte(section), &d)
	return section != "" && (err != nil || d.Token != "" || len(d.Endpoints)+len(d.Client.Endpoints) > 0)
}

// groups returns the table of settings, bound to c.
func (c *Config) groups() []group {
	return []group{
		{"General", c.generalOptions()},
		{"Member", c.memberOptions()},
		{"Limits", c.limitOptions()},
		{"Clustering", c.clusterOptions()},
		{"Compaction", c.compactionOptions()},
		{"Backups", c.backupOptions()},
		{"Security", c.securityOptions()},
		{"Monitoring", c.monitoringOptions()},
		{"Corruption", c.corruptionOptions()},
		{"Logging", c.loggingOptions()},
		{"Tuning", tuningOptions()},
		{"Experimental", c.experimentalOptions()},
		{"Unsafe", c.unsafeOptions()},
		{obsolete, obsoleteOptions()},
	}
}

func (c *Config) generalOptions() []option {
	return []option{
		{name: "config-file", value: text(&c.configFile), key: noKey, help: "YAML configuration file with etcd's keys; if set, other flags and environment variables are ignored, except for security and irreversible settings"},
		{name: "validate", value: toggle(&c.Validate), key: noKey, flagOnly: true, help: "Check the settings, their files, the listen addresses and the data directory, then exit without changing anything; the old server may still run. This flag has no variable or file key"},
		{name: "version", value: toggle(&c.showVersion), key: noKey, flagOnly: true, help: "Print the version and exit"},
		{name: "help", value: toggle(&c.showHelp), key: noKey, flagOnly: true, help: "Print the commands and the common flags, and exit"},
		{name: "help-all", value: toggle(&c.showFullHelp), key: noKey, flagOnly: true, help: "Print this help and exit"},
	}
}

func (c *Config) memberOptions() []option {
	return []option{
		{name: "name", value: text(&c.Name), help: "Name of this node, unique in the cluster"},
		{name: "data-dir", value: text(&c.DataDir), help: "Directory for the node's Raft log and state (default: <name>.latchkey)"},
		{name: "listen-client-urls", value: urls(&c.ListenClientURLs), help: "URLs to listen on for gRPC and HTTP clients; gRPC only if --listen-client-http-urls is set"},
		{name: "listen-client-http-urls", value: urls(&c.ListenHTTPURLs), help: "URLs to listen on for HTTP clients only"},
		{name: "listen-peer-urls", value: urls(&c.ListenPeerURLs), help: "URLs to listen on for peer traffic"},
		{name: "heartbeat-interval", value: milliseconds(&c.HeartbeatInterval), help: "Raft heartbeat interval in milliseconds"},
		{name: "election-timeout", value: milliseconds(&c.ElectionTimeout), help: "Raft election timeout in milliseconds; at least five heartbeat intervals, at most 50000"},
		{name: "log-shards", value: number(&c.LogShards, 0, 256), help: "Number of Raft log writers; fixed at the first start (0: one for a new data directory, otherwise its existing number)"},
		{name: "socket-reuse-port", value: toggle(&c.ReusePort), key: "socket-options.reuse-port", help: "Set SO_REUSEPORT on listeners"},
		{name: "socket-reuse-address", value: toggle(&c.ReuseAddress), key: "socket-options.reuse-address", help: "Set SO_REUSEADDR on listeners"},
		{name: "wal-dir", value: unreadText(""), idle: idleLog},
		{name: "snapshot-count", value: number(&c.SnapshotCount, 0, math.MaxUint64), help: "Number of applied entries after which a shard compacts its Raft log; the log is also compacted by size"},
		{name: "snapshot-catchup-entries", value: number(&c.SnapshotCatchUpEntries, 0, math.MaxUint64), help: "Number of entries that a log compaction keeps for slow followers"},
		{name: "max-snapshots", value: unreadNumber[uint](5, math.MaxUint), idle: idleLog},
		{name: "max-wals", value: unreadNumber[uint](5, math.MaxUint), idle: idleLog},
		{name: "initial-election-tick-advance", value: unreadToggle(true), idle: "Latchkey does not advance election ticks at startup"},
		{name: "enable-grpc-gateway", value: toggle(&c.EnableGateway), help: "Serve the JSON APIs under /v3 and /api/v1"},
	}
}

func (c *Config) limitOptions() []option {
	return []option{
		{name: "quota-backend-bytes", value: number(&c.QuotaBytes, math.MinInt64, math.MaxInt64), help: "Logical size of all retained versions above which writes are rejected (0: 2 GiB, negative: unlimited)"},
		{name: "max-txn-ops", value: number(&c.MaxTxnOps, 1, math.MaxInt32), help: "Maximum number of operations in a transaction"},
		{name: "max-request-bytes", value: number(&c.MaxRequestBytes, 1, maxRequestBytes), help: "Maximum request size in bytes"},
		{name: "max-concurrent-streams", value: number(&c.MaxConcurrentStreams, 0, math.MaxUint32), help: "Maximum number of concurrent streams per client connection"},
		{name: "memory-limit-bytes", value: number(&c.Budgets.Memory, 0, maxBudget), help: "Memory that the node may use, from which the default budgets follow (0: the lowest of the cgroup limit, GOMEMLIMIT and the physical memory)"},
		{name: "budget-request-bytes", value: number(&c.Budgets.Requests, 0, maxBudget), help: "Total size of the requests in flight (0: 1/32 of the memory limit, at most 16 MiB per core)"},
		{name: "budget-response-bytes", value: number(&c.Budgets.Responses, 0, maxBudget), help: "Memory for large responses in flight; a single response can have 1.6 times this size (0: 1/4 of the memory limit, at most 128 MiB per core, and 2/5 of the limit for a single response)"},
		{name: "budget-event-bytes", value: number(&c.Budgets.Events, 0, maxBudget), help: "Memory for undelivered watch events (0: 1/8 of the memory limit, at most 64 MiB per core)"},
		{name: "budget-cpu", value: number(&c.Budgets.CPU, 0, maxBudget), help: "Number of password hashes and large scans that run at once (0: 3/4 of the cores, at least 1)"},
		{name: "budget-calls", value: number(&c.Budgets.Calls, 0, maxBudget), help: "Number of calls in flight (0: one per 128 KiB of the memory limit, at most 4096 per core)"},
		{name: "budget-writes", value: number(&c.Budgets.Writes, 0, maxBudget), help: "Number of writes in flight from this node to each shard; every 16 KiB count as another write (0: 2048)"},
		{name: "budget-keepalives", value: number(&c.Budgets.Keepalives, 0, 1<<24), help: "Number of keepalives that are served at once (0: 1024 per core)"},
		{name: "budget-streams", value: number(&c.Budgets.Streams, 0, maxBudget), help: "Number of open streams, and separately of calls that wait for a lock (0: one per 64 KiB of the memory limit)"},
		{name: "budget-watchers", value: number(&c.Budgets.Watchers, 0, maxBudget), help: "Number of watches (0: one per 4 KiB of the memory limit)"},
		{name: "budget-connections", value: number(&c.Budgets.Connections, 0, maxBudget), help: "Number of client connections (0: the open file limit less a quarter or 2048, and at most one per 64 KiB of the memory limit)"},
		{name: "grpc-keepalive-min-time", value: duration(&c.PingMinTime), help: "Minimum interval between client pings; a client that pings more often is disconnected, except on a TLS port that also serves HTTP"},
		{name: "grpc-keepalive-interval", value: duration(&c.PingInterval), help: "Idle time after which the server pings a client"},
		{name: "grpc-keepalive-timeout", value: duration(&c.PingTimeout), help: "Time to wait for a ping response before closing the connection"},
		{name: "watch-progress-notify-interval", value: duration(&c.ProgressInterval), help: "Interval between progress notifications on an idle watch (0s: 10 minutes)"},
	}
}

func (c *Config) clusterOptions() []option {
	return []option{
		{name: "advertise-client-urls", value: urls(&c.AdvertiseClientURLs), help: "Client URLs to publish in the member list; required with --listen-client-urls"},
		{name: "initial-advertise-peer-urls", value: urls(&c.AdvertisePeerURLs), help: "Peer URLs at which other nodes reach this node"},
		{name: "initial-cluster", value: pairs(&c.initialCluster), help: "Initial members as name=peer-URL,...; must be the same on every node and is ignored after the first start (default: this node only)"},
		{name: "initial-cluster-state", value: choice(&c.ClusterState, NewCluster, ExistingCluster, AutoCluster), help: "Whether a node without data creates a cluster (new), joins one after etcdctl member add (existing), or asks its peers and adds itself (auto)"},
		{name: "allow-empty-cluster", value: toggle(&c.AllowEmptyCluster), help: "Let a node without data create an empty cluster although --backup-url has backups or cannot be listed, or a member called it before its restart; revisions then start at the restore clock"},
		{name: "auto-repair", value: toggle(&c.AutoRepair), help: "Set damaged data aside and rejoin as a new member if every shard has a quorum without this node; requires the state auto"},
		{name: "remove-dead-members-after", value: duration(&c.RemoveDeadAfter), help: "Remove a member that has been unreachable for this long (0: never)"},
		{name: "min-members", value: number(&c.MinMembers, 1, math.MaxInt32), help: "Number of voting members that --remove-dead-members-after always leaves"},
		{name: tokenOption, value: text(&c.ClusterToken), help: "Token that identifies a new cluster; the secret for peer authentication is derived from it"},
		{name: "change-cluster-token", value: toggle(&c.ChangeClusterToken), help: "Accept --initial-cluster-token beside the token of the existing cluster, and drop the old one when all members have the new one"},
		{name: "initial-splits", value: keyList(&c.initialSplits), help: "Comma-separated split keys that divide a new cluster's keyspace into shards (\\xNN escapes a byte); latchkey shard changes them later"},
		{name: "replication-factor", value: number(&c.ReplicationFactor, 0, maxReplicationFactor), help: "Number of nodes that hold each shard of a new cluster (0: every node); latchkey placement changes it later"},
		{name: "preferred-leaders", value: pairs(&c.PreferredLeaders), help: "Ordered list of the zones and nodes that should lead all shards, such as node=n1,zone=east; applies once, and latchkey placement changes it later"},
		{name: "zone", value: text(&c.Zone), help: "Failure domain of this node, such as a rack or an availability zone; the replicas of a shard are spread over zones"},
		{name: "zone-file", value: text(&c.zoneFile), help: "File that holds the value of --zone, which the node reads at startup"},
		{name: "strict-reconfig-check", value: toggle(&c.StrictReconfigCheck), help: "Reject membership changes that would leave fewer than a quorum of members started and reachable"},
		{name: "hold-cluster-version", value: toggle(&c.HoldClusterVersion), help: "Keep the cluster version after an upgrade until latchkey upgrade finalize, so that the upgrade can be rolled back"},
		{name: "pre-vote", value: unreadToggle(true), idle: idleAlways},
		{name: "max-learners", value: unreadNumber(1, math.MaxInt), idle: idleLearners},
		{name: "discovery-config", fileOnly: true, value: unreadText(""), absent: absentDiscovery, asks: asksDiscovery},
		{name: "discovery-srv", value: unreadText(""), absent: absentDiscovery},
		{name: "discovery-srv-name", value: unreadText(""), absent: absentDiscovery},
		{name: "discovery-fallback", value: unreadChoice("exit", "proxy"), idle: idleDiscovery, asks: never},
		{name: "discovery-endpoints", value: unreadText(""), absent: absentDiscovery},
		{name: "discovery-token", value: unreadText(""), absent: absentDiscovery},
		{name: "discovery-dial-timeout", value: unreadDuration(2 * time.Second), key: noKey, idle: idleDiscovery},
		{name: "discovery-request-timeout", value: unreadDuration(5 * time.Second), key: noKey, idle: idleDiscovery},
		{name: "discovery-keepalive-time", value: unreadDuration(2 * time.Second), key: noKey, idle: idleDiscovery},
		{name: "discovery-keepalive-timeout", value: unreadDuration(6 * time.Second), key: noKey, idle: idleDiscovery},
		{name: "discovery-insecure-transport", value: unreadToggle(true), key: noKey, idle: idleDiscovery},
		{name: "discovery-insecure-skip-tls-verify", value: unreadToggle(false), key: noKey, idle: idleDiscovery},
		{name: "discovery-cert", value: unreadText(""), key: noKey, idle: idleDiscovery},
		{name: "discovery-key", value: unreadText(""), key: noKey, idle: idleDiscovery},
		{name: "discovery-cacert", value: unreadText(""), key: noKey, idle: idleDiscovery},
		{name: "discovery-user", value: unreadText(""), key: noKey, idle: idleDiscovery},
		{name: "discovery-password", value: unreadText(""), key: noKey, idle: idleDiscovery},
	}
}

func (c *Config) compactionOptions() []option {
	return []option{
		{name: "auto-compaction-mode", value: choice(&c.CompactionMode, PeriodicCompaction, RevisionCompaction), help: "Unit of --auto-compaction-retention: periodic (time) or revision (number of revisions)"},
		{name: "auto-compaction-retention", value: noted{text(&c.compactionRetention), &c.retentionGiven}, help: "History to keep: hours, a duration such as 30m, or a number of revisions; 0 sets no limit"},
		{name: "compact-near-quota", value: noted{toggle(&c.CompactNearQuota), &c.nearQuotaGiven}, help: "Compact the oldest history at 75% of the quota, even within --auto-compaction-retention. It is on by default if you set no retention"},
		{name: "compaction-batch-limit", value: unreadNumber(0, math.MaxInt), idle: idleBackend},
		{name: "compaction-sleep-interval", value: unreadDuration(0), idle: idleBackend},
	}
}

func (c *Config) securityOptions() []option {
	const client = "client-transport-security."
	return append(append(c.tlsOptions(), c.peerTLSOptions()...), []option{
		{name: "client-cert-file", value: unreadText(""), key: client + "client-cert-file", idle: idleDials},
		{name: "client-key-file", value: unreadText(""), key: client + "client-key-file", idle: idleDials},
		{name: "skip-client-san-verification", fileOnly: true, value: unreadToggle(false), key: client + "skip-client-san-verification", idle: "client certificates are never checked against the client's address"},
		{name: "cors", value: origins(&c.CORS), help: "Comma-separated origins whose web pages may use the JSON APIs, and at whose host names browsers are served without TLS (default: same origin only; * or an explicit empty list: all)"},
		{name: "host-whitelist", value: words(&c.HostWhitelist), help: "Comma-separated Host header values accepted on HTTP requests without TLS (* or empty: all, but a browser must use an IP address, localhost, an advertised name or a name in --cors)"},
		{name: "auth-token", value: pairs(&c.AuthToken), help: "Auth token type: simple, or jwt,sign-method=<RS256, ES256, HS256...>,pub-key=<file>,priv-key=<file>,ttl=<duration>"},
		{name: "auth-token-ttl", value: seconds(&c.AuthTokenTTL), help: "Lifetime of a simple token in seconds, counted from its last use (0: 300)"},
		{name: "bcrypt-cost", value: number(&c.BcryptCost, 0, math.MaxInt), help: "Cost factor for bcrypt password hashes, from 4 to 31"},
	}...)
}

func (c *Config) monitoringOptions() []option {
	return []option{
		{name: "enable-pprof", value: toggle(&c.EnablePprof), help: "Serve runtime profiles at /debug/pprof/ on the client URLs"},
		{name: "metrics", value: choice(&c.Metrics, BasicMetrics, ExtensiveMetrics), help: "Metrics detail: basic, or extensive to add gRPC latency histograms"},
		{name: "listen-metrics-urls", value: urls(&c.ListenMetricsURLs), help: "Additional URLs that serve only metrics and health checks"},
		{name: "warning-unary-request-duration", value: duration(&c.SlowRequest), help: "Duration above which a request is logged as slow, unless it waits for a lock or an election (0s: 300ms)"},
		{name: "warning-apply-duration", value: unreadDuration(100 * time.Millisecond), idle: "slow applies are only counted, in etcd_server_slow_apply_total"},
		{name: "enable-distributed-tracing", value: toggle(&c.Tracing.Enabled), help: "Export OpenTelemetry traces of client requests"},
		{name: "distributed-tracing-address", value: text(&c.Tracing.Address), help: "Host and port of the trace collector, which receives OTLP over gRPC without TLS"},
		{name: "distributed-tracing-service-name", value: text(&c.Tracing.ServiceName), help: "Service name in traces; use the same on every node"},
		{name: "distributed-tracing-instance-id", value: text(&c.Tracing.InstanceID), help: "Service instance ID in traces (default: the node's name)"},
		{name: "distributed-tracing-sampling-rate", value: number(&c.Tracing.SamplingRate, 0, 1_000_000), help: "Requests per million that start a trace; a request with a trace context follows its caller's decision"},
	}
}

func (c *Config) corruptionOptions() []option {
	return []option{
		{name: "corrupt-check-time", value: duration(&c.CorruptCheckTime), help: "Interval between corruption checks, which compare the nodes' data (0s: disabled)"},
		{name: "compact-hash-check-time", value: duration(&c.CompactHashCheckTime), help: "Minimum interval between the corruption checks of the CompactHashCheck feature"},
		{name: "feature-gates", value: gates(&c.featureGates), help: "Feature gates as name=true|false,...: CompactHashCheck checks for corruption after compactions, InitialCorruptCheck " +
			"checks at startup, WritesOverShards (on by default) allows cross-shard transactions"},
	}
}

func (c *Config) loggingOptions() []option {
	return []option{
		{name: "log-level", value: level(&c.LogLevel), help: "Minimum log level: debug, info, warn or error"},
		{name: "log-format", value: choice(&c.LogFormat, JSONLog, ConsoleLog), help: "Log format: json or console"},
		{name: "log-outputs", value: list(&c.LogOutputs), help: "Comma-separated log destinations: stderr, stdout or file paths"},
		{name: "logger", value: unreadChoice("zap"), idle: "the logger is not configurable"},
		{name: "enable-log-rotation", value: unreadToggle(false), idle: idleRotation},
		{name: "log-rotation-config-json", value: unreadText(`{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}`), idle: idleRotation},
	}
}

func tuningOptions() []option {
	return []option{
		{name: "backend-bbolt-freelist-type", value: unreadText(""), idle: idleBackend},
		{name: "backend-batch-interval", value: unreadDuration(0), idle: idleBackend},
		{name: "backend-batch-limit", value: unreadNumber(0, math.MaxInt), idle: idleBackend},
		{name: "bootstrap-defrag-threshold-megabytes", value: unreadNumber[uint](0, math.MaxUint), idle: idleBackend},
		{name: "memory-mlock", value: unreadToggle(false), idle: idleBackend},
		{name: "raft-read-timeout", value: unreadDuration(5 * time.Second), key: noKey, idle: idleDeadPeers},
		{name: "raft-write-timeout", value: unreadDuration(5 * time.Second), key: noKey, idle: idleDeadPeers},
		{name: "downgrade-check-time", value: unreadDuration(5 * time.Second), idle: "downgrades are not supported"},
		{name: "v2-deprecation", value: unreadText("write-only-drop-data"), idle: "the v2 API is not supported"},
	}
}

func (c *Config) unsafeOptions() []option {
	return []option{
		{name: "force-new-cluster", value: toggle(&c.ForceNewCluster), help: "Accepted on a one-member cluster, where it changes nothing; after a loss of quorum, use latchkey recover"},
		{name: "unsafe-no-fsync", value: unreadToggle(false), idle: "writes are always synced before they are acknowledged"},
	}
}

// obsoleteOptions are those of earlier etcds; files written for these, etcd's own sample
// among them, still have them.
func obsoleteOptions() []option {
	all := []option{
		{name: "discovery", value: unreadText(""), absent: absentDiscovery},
		{name: "discovery-proxy", value: unreadText(""), absent: absentDiscovery},
		{name: "proxy", value: unreadText("off"), absent: absentProxy, asks: asksProxy},
		{name: "proxy-failure-wait", value: unreadNumber(5000, math.MaxInt), idle: idleProxy},
		{name: "proxy-refresh-interval", value: unreadNumber(30000, math.MaxInt), idle: idleProxy},
		{name: "proxy-dial-timeout", value: unreadNumber(1000, math.MaxInt), idle: idleProxy},
		{name: "proxy-write-timeout", value: unreadNumber(5000, math.MaxInt), idle: idleProxy},
		{name: "proxy-read-timeout", value: unreadNumber(0, math.MaxInt), idle: idleProxy},
		{name: "enable-v2", value: unreadToggle(false), idle: "the v2 API is not supported"},
	}
	for _, name := range []string{
		"cluster-active-size", "cluster-remove-delay", "cluster-sync-interval", "config", "force",
		"max-result-buffer", "max-retry-attempts", "peer-heartbeat-interval", "peer-election-timeout",
		"retry-interval", "snapshot", "v", "vv", "test.coverprofile", "test.outputdir",
	} {
		all = append(all, option{name: name, value: &anything{}, key: noKey, idle: idleGone})
	}
	return all
}

package config

import (
	"crypto/tls"
	"log/slog"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/types"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
)

// Config holds a node's settings. Parse returns it complete and validated.
type Config struct {
	// Name is the node's name, unique in the cluster.
	Name string
	// DataDir is the directory that the node keeps everything in.
	DataDir string
	// EtcdDataDir is the directory that etcd would use with the same settings. It is empty if that is DataDir.
	EtcdDataDir string

	// ListenClientURLs serve clients, and ListenPeerURLs serve other nodes. Their hosts are addresses or "localhost".
	ListenClientURLs, ListenPeerURLs types.URLs
	// ListenHTTPURLs serve clients over HTTP. If there are any, the client URLs serve only gRPC. ListenMetricsURLs
	// additionally serve metrics and health checks.
	ListenHTTPURLs, ListenMetricsURLs types.URLs
	// AdvertiseClientURLs and AdvertisePeerURLs are the URLs that clients and peers should dial.
	AdvertiseClientURLs, AdvertisePeerURLs types.URLs
	// ReusePort and ReuseAddress are socket options of every listener.
	ReusePort, ReuseAddress bool

	// ClientTLS configures TLS for clients.
	ClientTLS TLS
	// PeerTLS configures TLS for connections to and from other nodes.
	PeerTLS TLS
	// StrictReconfigCheck rejects membership changes that would leave fewer than a quorum of members started and
	// reachable.
	StrictReconfigCheck bool
	// EnableGateway serves the JSON API.
	EnableGateway bool
	// CORS are the origins whose pages may use the JSON API, or "*" for all. The default is none, whereas etcd's is all.
	CORS []string
	// HostWhitelist are the hosts that HTTP requests without TLS may ask for; "*" or none
	// stands for all.
	HostWhitelist []string

	// InitialCluster lists the cluster's nodes at its first start, with the peer
	// URLs of each. This node is among them.
	InitialCluster types.URLsMap
	// ClusterState says whether a node without data makes a cluster.
	ClusterState ClusterState
	// AutoRepair lets a node with damaged data replace its member.
	AutoRepair bool
	// RemoveDeadAfter, unless 0, is the silence after which a member is removed, if MinMembers voters remain.
	RemoveDeadAfter time.Duration
	MinMembers      int
	// ClusterToken sets clusters apart whose nodes have the same names and URLs.
	ClusterToken string
	// ChangeClusterToken makes ClusterToken replace the token of an existing cluster.
	ChangeClusterToken bool
	// InitialSplits are the keys at which a new cluster divides its keyspace among
	// data shards, in rising order: one shard more than there are keys.
	InitialSplits [][]byte
	// ReplicationFactor is the number of replicas that a new cluster keeps of each data shard; 0 stands
	// for every node.
	ReplicationFactor int
	// PreferredLeaders is the leader preference for a cluster that has never had one.
	PreferredLeaders string
	// Zone is the node's failure domain; empty for none.
	Zone string
	// zoneFile is the file that Zone is read from, if any.
	zoneFile string
	// LogShards is the number of workers that write the data shards' Raft log, fixed at the
	// first start; 0 means one for a new data directory.
	LogShards uint
	// ForceNewCluster is etcd's flag. A node accepts it only as the sole member.
	ForceNewCluster bool
	// SnapshotCount is the number of entries between log compactions, and SnapshotCatchUpEntries
	// the number that a compaction keeps.
	SnapshotCount, SnapshotCatchUpEntries uint64

	// HeartbeatInterval is the time between a leader's heartbeats, and Raft's
	// tick. ElectionTimeout is the time without them after which a follower
	// stands for election.
	//
	// Invariant: 5 * HeartbeatInterval <= ElectionTimeout <= 50 s.
	HeartbeatInterval, ElectionTimeout time.Duration

	// QuotaBytes bounds the logical size of the retained versions: 0 for the
	// default bound, negative for none.
	QuotaBytes int64
	// MaxTxnOps bounds the operations of a transaction, MaxRequestBytes the size
	// of a request in bytes. Both are positive.
	MaxTxnOps, MaxRequestBytes int
	// MaxConcurrentStreams bounds the calls of one connection at a time.
	MaxConcurrentStreams uint32
	// Budgets are the sizes of the node's budgets. Zero stands for the default.
	Budgets budget.Limits
	// PingMinTime is the shortest time that a client may leave between two pings.
	PingMinTime time.Duration
	// PingInterval is the silence after which the server pings a client and
	// PingTimeout how long it waits for the answer; 0 for the default.
	PingInterval, PingTimeout time.Duration
	// ProgressInterval is the time between progress notices of an idle watch; 0
	// for the default.
	ProgressInterval time.Duration

	// CompactionMode selects which versions automatic compaction keeps: those of the last CompactionPeriod, or of the last
	// CompactionRevisions revisions. Only the mode's own field can be set. If both are 0, there is no such compaction.
	CompactionMode      CompactionMode
	CompactionPeriod    time.Duration
	CompactionRevisions int64
	// CompactNearQuota compacts at 75% of the quota, whatever the retention. It is the default unless a retention is given.
	CompactNearQuota bool

	// Backup configures scheduled backups.
	Backup Backup
	// AllowEmptyCluster lets a node without data create a cluster despite evidence of a lost one.
	AllowEmptyCluster bool
	// HoldClusterVersion keeps this node from raising the cluster version until an upgrade is finalized.
	HoldClusterVersion bool

	// WritesOverShards enables cross-shard transactions. It is on by default.
	WritesOverShards bool

	// CorruptCheckTime is the time between two comparisons of the replicas, 0 for none.
	// With CompactHashCheck they are compared after compactions, CompactHashCheckTime
	// apart at least. InitialCorruptCheck compares a node's with the others before it
	// serves.
	CorruptCheckTime, CompactHashCheckTime time.Duration
	CompactHashCheck, InitialCorruptCheck  bool

	// AuthToken describes the tokens of users, in the form of auth.NewTokens, and
	// AuthTokenTTL says how long simple ones last since their last use, 0 for the
	// default. BcryptCost is what the hash of a password costs.
	AuthToken    string
	AuthTokenTTL time.Duration
	BcryptCost   int

	// EnablePprof serves profiles on the client port.
	EnablePprof bool
	// Metrics is the detail of the metrics.
	Metrics MetricsDetail
	// SlowRequest is the duration above which a request is logged; 0 for the default.
	SlowRequest time.Duration
	// Tracing configures OpenTelemetry.
	Tracing Tracing

	// LogLevel is the lowest level that is logged, LogFormat the form of a line.
	LogLevel  slog.Level
	LogFormat LogFormat
	// LogOutputs are "default", "stderr" and "systemd/journal", all of them
	// standard error, "stdout", or names of files that are appended to.
	LogOutputs []string

	// Warnings is what the operator should know about the settings, in the order
	// of the table.
	Warnings []Warning

	// Validate asks for the checks of a start instead of a start.
	Validate bool
	// Problems has a *UsageError for each invalid setting. It is empty unless Validate is set.
	Problems []error

	// Settings that finish turns into the fields above.
	compactionRetention, initialCluster, initialSplits, featureGates, backupURL string
	// retentionGiven and nearQuotaGiven are set if the compaction flag was given, with any value.
	retentionGiven, nearQuotaGiven bool
	// Settings that steer Parse.
	configFile                          string
	showVersion, showHelp, showFullHelp bool
}

// Tracing holds etcd's distributed tracing settings.
type Tracing struct {
	Enabled                          bool
	Address, ServiceName, InstanceID string
	// SamplingRate is the number of requests per million that start a trace.
	SamplingRate int
}

// Warning is something about a setting that the operator should know.
type Warning struct {
	// Setting is the flag, environment variable or key of the file, as given.
	Setting string
	// Text is the warning, as a clause that starts in lower case.
	Text string
}

// ClusterState says what the first start of a node does.
type ClusterState string

// The states of a cluster at the first start of a node.
const (
	NewCluster      ClusterState = "new"
	ExistingCluster ClusterState = "existing"
	AutoCluster     ClusterState = "auto"
)

// CompactionMode says how automatic compaction decides what to keep.
type CompactionMode string

// The modes of automatic compaction.
const (
	PeriodicCompaction CompactionMode = "periodic"
	RevisionCompaction CompactionMode = "revision"
)

// MetricsDetail says how much is measured.
type MetricsDetail string

// The details of metrics; the extensive ones add histograms of calls.
const (
	BasicMetrics     MetricsDetail = "basic"
	ExtensiveMetrics MetricsDetail = "extensive"
)

// LogFormat is the form of a log line.
type LogFormat string

// The forms of log lines: one JSON object, or key=value for people.
const (
	JSONLog    LogFormat = "json"
	ConsoleLog LogFormat = "console"
)

// newConfig returns the default configuration.
func newConfig() *Config {
	return &Config{
		Name:                   "default",
		ListenClientURLs:       mustURLs("http://localhost:2379"),
		ListenPeerURLs:         mustURLs("http://localhost:2380"),
		AdvertiseClientURLs:    mustURLs("http://localhost:2379"),
		AdvertisePeerURLs:      mustURLs("http://localhost:2380"),
		ClientTLS:              TLS{MinVersion: tls.VersionTLS12, SelfSignedYears: 1},
		EnableGateway:          true,
		StrictReconfigCheck:    true,
		HostWhitelist:          []string{"*"},
		ClusterState:           NewCluster,
		MinMembers:             defaultMinMembers,
		ClusterToken:           DefaultClusterToken,
		HeartbeatInterval:      100 * time.Millisecond,
		CompactHashCheckTime:   time.Minute,
		ElectionTimeout:        time.Second,
		SnapshotCount:          20_000,
		SnapshotCatchUpEntries: 5_000,
		MaxTxnOps:              128,
		MaxRequestBytes:        3 << 19,
		MaxConcurrentStreams:   1<<32 - 1,
		PingMinTime:            5 * time.Second,
		PingInterval:           2 * time.Hour,
		PingTimeout:            20 * time.Second,
		CompactionMode:         PeriodicCompaction,
		Backup:                 Backup{Interval: time.Hour, Keep: 24, RestoreGrace: 2 * time.Minute},
		AuthToken:              "simple",
		AuthTokenTTL:           300 * time.Second,
		BcryptCost:             defaultBcryptCost,
		Metrics:                BasicMetrics,
		SlowRequest:            300 * time.Millisecond,
		Tracing:                Tracing{Address: "localhost:4317", ServiceName: "latchkey"},
		LogLevel:               slog.LevelInfo,
		LogFormat:              ConsoleLog,
		LogOutputs:             []string{"default"},
		compactionRetention:    "0",
	}
}

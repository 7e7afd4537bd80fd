package keyspace

import (
	"cmp"
	"context"
	"log/slog"
	"math"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/keyspace/tenant"
	"github.com/latchkey-db/latchkey/keyspace/usage"
	"github.com/latchkey-db/latchkey/keyspace/validate"
)

// The defaults for zero fields of Limits. They equal etcd's.
const (
	DefaultMaxTxnOps       = 128
	DefaultMaxRequestBytes = 3 << 19 // 1.5 MiB
	DefaultQuotaBytes      = int64(2) << 30
)

// Limits bound requests and the store. Zero values select the defaults.
type Limits struct {
	// MaxTxnOps bounds the operations of a transaction.
	MaxTxnOps int
	// MaxRequestBytes bounds the size of a request.
	MaxRequestBytes int
	// QuotaBytes bounds the logical size of all retained versions. A negative value means no bound.
	QuotaBytes int64
}

// WithDefaults returns the limits that apply.
func (l Limits) WithDefaults() Limits {
	return Limits{
		MaxTxnOps:       cmp.Or(l.MaxTxnOps, DefaultMaxTxnOps),
		MaxRequestBytes: cmp.Or(l.MaxRequestBytes, DefaultMaxRequestBytes),
		QuotaBytes:      cmp.Or(l.QuotaBytes, DefaultQuotaBytes),
	}
}

// Config describes a Keyspace. Fields without a stated default are required.
type Config struct {
	Router    Router
	Cluster   Cluster
	Compactor Compactor
	// RollbackChecked is closed when the node may create keys. Until then, puts wait.
	RollbackChecked <-chan struct{}
	// Migrated says that the cluster was restored from an etcd snapshot.
	Migrated bool

	// Tokens issues and verifies auth tokens.
	Tokens       auth.Tokens
	StoredTokens StoredTokens
	// CertificateUsers makes the common name of a verified client certificate identify a user.
	CertificateUsers bool

	Limits  Limits
	Budgets *budget.Set
	// Tenants enforces the tenant quotas, and Usage counts the writes by prefix and user. They are nil only in tests.
	Tenants *tenant.Enforcer
	Usage   *usage.Recorder

	// Election is Raft's election timeout, which determines the shortest TTL of a lease.
	Election time.Duration
	// Timeout bounds a write's wait for the compactor or for RollbackChecked.
	Timeout time.Duration
	Log     *slog.Logger
}

// Keyspace checks the requests of clients and passes them to the router. It is safe for concurrent use.
//
// Its methods complete the headers of their responses, and authenticate the caller from the context unless they say otherwise.
type Keyspace struct {
	// Gate, Headers and Limits are read-only.
	Gate    *Gate
	Headers Headers
	Limits  Limits

	router    Router
	cluster   Cluster
	compactor Compactor
	rules     *validate.Rules
	admit     *admission
	budgets   *budget.Set
	usage     *usage.Recorder
	times     requestTimes
	// mayPut caches that rollbackChecked is closed, because a receive would lock the channel for every write.
	mayPut atomic.Bool

	// These are the fields of Config.
	rollbackChecked   <-chan struct{}
	migrated          bool
	election, timeout time.Duration
}

// New returns a keyspace. The caller must call Run.
func New(c Config) *Keyspace {
	limits, times := c.Limits.WithDefaults(), newRequestTimes()
	rules := validate.NewRules(c.Cluster.MemberID(), validate.Limits{
		MaxTxnOps: limits.MaxTxnOps, MaxRequestBytes: limits.MaxRequestBytes,
		MinLeaseTTL: int64(math.Ceil((c.Election * 3 / 2).Seconds())), // as in etcd
	})
	return &Keyspace{
		Gate: &Gate{
			users: c.Router, follower: newAuthFollower(c.Router), tokens: c.Tokens, stored: c.StoredTokens,
			certificates: c.CertificateUsers, log: c.Log, times: times, rules: rules,
		},
		Headers: Headers{cluster: c.Cluster, revision: c.Router.Revision},
		Limits:  limits,
		admit: &admission{
			rules: rules, cluster: c.Cluster, storage: c.Router, quota: limits.QuotaBytes, compactor: c.Compactor, timeout: c.Timeout,
			budgets: c.Budgets, tenants: c.Tenants, log: c.Log, times: times,
		},
		router: c.Router, cluster: c.Cluster, compactor: c.Compactor, rules: rules, budgets: c.Budgets, usage: c.Usage, times: times,
		rollbackChecked: c.RollbackChecked, migrated: c.Migrated, election: c.Election, timeout: c.Timeout,
	}
}

// Run follows the changes of users and roles for the access checks, until ctx ends.
func (k *Keyspace) Run(ctx context.Context) { k.Gate.follower.run(ctx, k.election) }

// Metrics returns the histogram of request latencies.
func (k *Keyspace) Metrics() prometheus.Collector { return k.times }

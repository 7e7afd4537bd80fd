package api

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/base/lifetime"
	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/keyspace"
	"github.com/latchkey-db/latchkey/lock"
)

// setup describes a server and the layers below it. A test replaces the parts that it is about.
type setup struct {
	Config
	keyspace.Limits

	// Store, Leases, Auth, Storage and Watches are the router of the keyspace, and Alarms is its cluster.
	Store   keyspace.Store
	Leases  keyspace.Leases
	Auth    keyspace.Auth
	Storage keyspace.Storage
	Watches keyspace.Watches
	Alarms  keyspace.Cluster
	Routes  routes

	Tokens           auth.Tokens
	CertificateUsers bool
	Migrated         bool

	node *node
}

// routes has one shard with an unknown leader, unless a test sets its fields.
type routes struct {
	ofLease         func(id int64) uint64
	ofRange         func(key []byte) uint64
	leaderless      []uint64
	knowsDataLeader func() bool
	// notStranded blames the shard for a slow read barrier, and panics makes leader hints panic.
	notStranded, panics bool
}

func (routes) ShardOfKey([]byte) uint64          { return 0 }
func (routes) NodeForLease(int64, string) uint64 { return 0 }
func (r routes) Leaderless() []uint64            { return r.leaderless }
func (r routes) KnowsDataLeader() bool           { return r.knowsDataLeader != nil && r.knowsDataLeader() }

func (r routes) ShardOfLease(id int64) uint64 {
	if r.ofLease == nil {
		return 0
	}
	return r.ofLease(id)
}

func (r routes) ShardsOfRange(key, _ []byte) []uint64 {
	if r.ofRange == nil {
		return []uint64{0}
	}
	return []uint64{r.ofRange(key)}
}

func (routes) SpanOfKey([]byte) keys.Span { return keys.Span{} }

func (r routes) NodeForKey([]byte, string) (node uint64) {
	if r.panics {
		panic("no map")
	}
	return 0
}

func (r routes) Stranded(ctx context.Context, _ uint64) bool {
	return !r.notStranded && timing.Sleep(ctx, time.Second)
}

// setupRouter is the Router of a setup.
type setupRouter struct {
	*node
	routes

	leases keyspace.Leases
}

func (r setupRouter) LeaseOutOfSpace(id int64) bool { return r.leases.LeaseOutOfSpace(id) }

// config assembles a keyspace and a lock service over n, and returns the configuration of their server. It has
// etcd's defaults, and then the changes that are not nil.
func (n *node) config(tb testing.TB, changes ...func(*setup)) Config {
	tb.Helper()
	s := &setup{
		Store: n, Leases: n, Auth: n, Storage: n, Watches: n, Alarms: n, Tokens: auth.Simple{Stored: n.tokens}, node: n,
		Cluster: n, Node: n, BcryptCost: auth.MinCost, Budgets: budget.NewSet(budget.Limits{}), ElectionTimeout: DefaultElectionTimeout,
		Log: slog.New(slog.DiscardHandler), Metrics: prometheus.NewRegistry(),
	}
	for _, change := range changes {
		if change != nil {
			change(s)
		}
	}
	checked := make(chan struct{})
	close(checked)
	k := keyspace.New(keyspace.Config{
		Router: struct {
			keyspace.Store
			keyspace.Leases
			keyspace.Auth
			keyspace.Storage
			keyspace.Watches
		}{s.Store, s.Leases, s.Auth, s.Storage, s.Watches},
		Cluster: s.Alarms, Compactor: n, RollbackChecked: checked, Migrated: s.Migrated,
		Tokens: s.Tokens, StoredTokens: n, CertificateUsers: s.CertificateUsers,
		Limits: s.Limits, Budgets: s.Budgets, Election: s.ElectionTimeout, Timeout: DefaultRequestTimeout, Log: s.Log,
	})
	tb.Cleanup(lifetime.Start(k.Run).Stop)
	s.Keyspace, s.Router = k, setupRouter{n, s.Routes, s.Leases}
	s.Locks = lock.New(lock.Config{
		Keyspace: k, Patience: s.ElectionTimeout, Now: time.Now, Memory: s.Budgets.LockQueues,
		Local: func(key []byte) bool {
			_, local := k.BatchShard(key)
			return local
		},
	})
	tb.Cleanup(s.Locks.Close)
	return s.Config
}

// services returns the services of a server over n that has no listeners.
func (n *node) services(tb testing.TB, changes ...func(*setup)) *services {
	tb.Helper()
	c := n.config(tb, changes...)
	check(tb, c.setDefaults())
	return (&Server{config: c, streams: newStreams(c.Log), log: c.Log}).services()
}

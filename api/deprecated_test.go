package api

import (
	"net/http"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/system"
)

// recordedCluster is a released Cluster with the State method of system.Cluster.
type recordedCluster struct {
	Cluster

	state atomic.Pointer[system.State]
}

func (c *recordedCluster) State() *system.State { return c.state.Load() }

// startRecorded starts a server whose cluster has version 0 and was never restored.
func startRecorded(t *testing.T, set func(*Config)) (*recordedCluster, latchkeyv1.LocksClient) {
	t.Helper()
	cluster := new(recordedCluster)
	cluster.state.Store(new(system.State))
	return cluster, latchkeyv1.NewLocksClient(start(t, func(c *Config) {
		cluster.Cluster, c.Cluster = c.Cluster, cluster
		set(c)
	}).conn)
}

func TestNoConfigurationReturnsATokenFromBeforeARestore(t *testing.T) {
	const floor = 1000
	for name, run := range map[string]struct {
		record func(*system.ClusterRecord)
		hook   bool
	}{
		"restore":  {record: func(r *system.ClusterRecord) { r.FirstRevision = floor }},
		"rollback": {record: func(r *system.ClusterRecord) { r.Rollback.Revision = floor }},
		"hook":     {record: func(*system.ClusterRecord) {}, hook: true},
	} {
		t.Run(name, func(t *testing.T) {
			var hooked atomic.Int64
			cluster, locks := startRecorded(t, func(c *Config) {
				if run.hook {
					c.TokenFloor = hooked.Load
				}
			})
			session, err := locks.OpenSession(t.Context(), &latchkeyv1.OpenSessionRequest{TtlMs: 60_000})
			check(t, err)
			request := &latchkeyv1.AcquireRequest{LockKey: "l", SessionId: session.GetSessionId(), RequestId: "r"}
			_, err = locks.Acquire(t.Context(), request)
			check(t, err)

			restored := new(system.State)
			run.record(&restored.Cluster)
			cluster.state.Store(restored)
			hooked.Store(floor)
			_, err = locks.Acquire(t.Context(), request)
			wantStatus(t, err, codes.FailedPrecondition,
				"latchkey: the session's queue entry predates a restore; release the lock or close the session, and retry")
		})
	}
}

func TestMinimumHoldNeedsItsClusterVersion(t *testing.T) {
	request := &latchkeyv1.AcquireRequest{LockKey: "l", LeaseTimeMs: 60_000, HoldAtLeastMs: 10_000}
	_, locks := startRecorded(t, func(*Config) {})
	if resp, err := locks.Acquire(t.Context(), request); err == nil {
		t.Errorf("an old cluster has granted a minimum hold: %v", resp)
	}
	_, locks = startRecorded(t, func(c *Config) { c.KeepsMinimums = func() bool { return true } })
	_, err := locks.Acquire(t.Context(), request)
	check(t, err)
}

// fullLeases is a released Leases with the LeaseOutOfSpace method of router.Router.
type fullLeases struct{ Leases }

func (fullLeases) LeaseOutOfSpace(int64) bool { return true }

func TestNoConfigurationGrantsALeaseOnAFullDisk(t *testing.T) {
	for name, set := range map[string]func(*Config){
		"backend": func(c *Config) { c.Leases = fullLeases{c.Leases} },
		"hook":    func(c *Config) { c.OutOfSpace = func(int64) bool { return true } },
	} {
		t.Run(name, func(t *testing.T) {
			r := start(t, set)
			_, err := r.lease.LeaseGrant(t.Context(), &pb.LeaseGrantRequest{TTL: 60})
			wantStatus(t, err, codes.ResourceExhausted, "etcdserver: mvcc: database space exceeded")
			wantHTTP(t, r, "/health", http.StatusServiceUnavailable, `{"health":"false","reason":"ALARM NOSPACE"}`+"\n")
		})
	}
}

package node

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math"
	"net/http"
	"os"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	raftvfs "github.com/lni/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/test/direct"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/node/config"
	"github.com/latchkey-db/latchkey/system"
)

// dashboards are the names that etcd's dashboards and alerts read.
var dashboards = strings.Fields(`
	grpc_server_handled_total grpc_server_started_total grpc_server_handling_seconds
	etcd_server_has_leader etcd_server_leader_changes_seen_total
	etcd_server_proposals_committed_total etcd_server_proposals_applied_total etcd_server_proposals_pending
	etcd_server_proposals_failed_total
	etcd_mvcc_db_total_size_in_bytes etcd_mvcc_db_total_size_in_use_in_bytes etcd_server_quota_backend_bytes
	etcd_disk_wal_fsync_duration_seconds etcd_disk_backend_commit_duration_seconds
	etcd_network_peer_round_trip_time_seconds etcd_network_peer_sent_bytes_total etcd_network_peer_received_bytes_total
	etcd_network_peer_sent_failures_total etcd_network_active_peers etcd_network_known_peers
	etcd_disk_wal_write_bytes_total etcd_disk_wal_write_duration_seconds etcd_server_snapshot_apply_in_progress_total
	os_fd_used os_fd_limit
	etcd_network_client_grpc_sent_bytes_total etcd_network_client_grpc_received_bytes_total
	process_resident_memory_bytes
	etcd_server_is_leader etcd_server_is_learner etcd_server_id etcd_server_version etcd_server_go_version
	etcd_server_slow_apply_total etcd_server_slow_read_indexes_total etcd_server_read_indexes_failed_total
	etcd_server_heartbeat_send_failures_total etcd_server_client_requests_total
	etcd_server_health_success etcd_server_health_failures etcd_server_healthcheck
	etcd_server_request_duration_seconds etcd_server_apply_duration_seconds etcd_server_range_duration_seconds
	etcd_server_feature_enabled etcd_cluster_version
	etcd_mvcc_put_total etcd_mvcc_delete_total etcd_mvcc_range_total etcd_mvcc_txn_total
	etcd_debugging_mvcc_keys_total etcd_debugging_mvcc_watcher_total etcd_debugging_mvcc_watch_stream_total
	etcd_debugging_mvcc_slow_watcher_total etcd_debugging_mvcc_events_total etcd_debugging_mvcc_pending_events_total
	etcd_debugging_mvcc_current_revision etcd_debugging_mvcc_compact_revision
	etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds
	etcd_debugging_mvcc_db_compaction_total_duration_milliseconds
	etcd_debugging_mvcc_db_compaction_last etcd_debugging_mvcc_db_compaction_keys_total
	etcd_debugging_lease_granted_total etcd_debugging_lease_revoked_total etcd_debugging_lease_renewed_total
	etcd_debugging_lease_ttl_total etcd_debugging_server_lease_expired_total etcd_debugging_auth_revision
	etcd_disk_defrag_inflight etcd_disk_backend_defrag_duration_seconds etcd_disk_backend_snapshot_duration_seconds
	etcd_grpc_proxy_watchers_coalescing_total etcd_grpc_proxy_events_coalescing_total
	etcd_grpc_proxy_cache_keys_total etcd_grpc_proxy_cache_hits_total etcd_grpc_proxy_cache_misses_total
`)

// listed returns the names in the parts of docs/reference/metrics.md: of what each node serves,
// what nodes serve that know others, and what none does.
func listed(t *testing.T) (served, between, missing []string) {
	t.Helper()
	page, err := os.ReadFile("../docs/reference/metrics.md")
	if err != nil {
		t.Fatal(err)
	}
	_, tables, _ := strings.Cut(string(page), "## Node metrics")
	first, rest, ok := strings.Cut(tables, "## Peer metrics")
	second, third, more := strings.Cut(rest, "## Not exported")
	if !ok || !more {
		t.Fatal("the page has not its three parts")
	}
	names := func(part string) []string {
		var all []string
		for row := range strings.Lines(part) {
			cell, reason, ok := strings.Cut(strings.TrimPrefix(row, "| "), " | ")
			if !ok || strings.TrimSpace(reason) == "" {
				continue
			}
			for _, m := range regexp.MustCompile("`([a-z_]+)`").FindAllStringSubmatch(cell, -1) {
				all = append(all, m[1])
			}
		}
		return all
	}
	return names(first), names(second), names(third)
}

// measuredNode is a node with a connection to it.
type measuredNode struct {
	*Node

	t    *testing.T
	conn *grpc.ClientConn
}

func newMeasuredNode(t *testing.T) *measuredNode {
	t.Helper()
	n := startNode(t, vfs.NewMem(), raftvfs.NewMem(), func(o *Options) { o.Config.Metrics = config.ExtensiveMetrics })
	conn, err := grpc.NewClient(n.Addrs()[0].String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = conn.Close()
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		if err := n.Stop(ctx); err != nil {
			t.Error(err)
		}
	})
	return &measuredNode{Node: n, t: t, conn: conn}
}

func (n *measuredNode) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

func (n *measuredNode) get(path string) string {
	n.t.Helper()
	resp, err := http.Get("http://" + n.Addrs()[0].String() + path)
	n.must(err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	n.must(err)
	return string(body)
}

func (n *measuredNode) values() map[string]float64 {
	n.t.Helper()
	return measured(n.t, n.Node)
}

// measured returns the sum of each metric's values, of histograms the number of
// observations.
func measured(t *testing.T, n *Node) map[string]float64 {
	t.Helper()
	families, err := n.metrics.Registry.Gather()
	check(t, err)
	sums := make(map[string]float64)
	for _, f := range families {
		for _, m := range f.GetMetric() {
			sums[f.GetName()] += m.GetCounter().GetValue() + m.GetGauge().GetValue() + float64(m.GetHistogram().GetSampleCount())
		}
	}
	return sums
}

var update = flag.Bool("update", false, "regenerate the table of node metrics in docs/reference/metrics.md")

// checkMetricsTable compares the generated table of the page with the help texts of a node's /metrics.
func checkMetricsTable(t *testing.T, exposition string) {
	t.Helper()
	const (
		path    = "../docs/reference/metrics.md"
		command = "go test ./node -run MetricsPage -update"
		marker  = "<!-- This table is generated from the metrics' help texts: " + command + " -->\n"
		next    = "\n## Peer metrics"
	)
	var table strings.Builder
	table.WriteString("\n| Name | Description |\n|---|---|\n")
	for _, m := range regexp.MustCompile(`(?m)^# HELP ((?:etcd|grpc|latchkey|os_fd)_\w+) (.*)$`).FindAllStringSubmatch(exposition, -1) {
		fmt.Fprintf(&table, "| `%s` | %s |\n", m[1], m[2])
	}
	// Not every system has this one, but etcd's dashboards read it.
	table.WriteString("| `process_resident_memory_bytes` | Resident memory. |\n")

	page, err := os.ReadFile(path)
	check(t, err)
	before, rest, _ := strings.Cut(string(page), marker)
	_, after, found := strings.Cut(rest, next)
	switch want := before + marker + table.String() + next + after; {
	case !found:
		t.Fatalf("docs/reference/metrics.md lacks %q or the heading after it", marker)
	case *update:
		check(t, os.WriteFile(path, []byte(want), 0o644))
	case string(page) != want:
		t.Errorf("docs/reference/metrics.md is stale; run %s", command)
	}
}

// TestMetricsPage checks that docs/reference/metrics.md is true, and speaks of every name that
// etcd's dashboards read: each is served, or listed with the reason.
func TestMetricsPage(t *testing.T) {
	n := newMeasuredNode(t)
	_, err := pb.NewKVClient(n.conn).Put(t.Context(), &pb.PutRequest{Key: []byte("k")})
	n.must(err)
	n.get("/readyz")
	page := n.get("/metrics")
	checkMetricsTable(t, page)
	has := func(name string) bool { return strings.Contains(page, "\n# TYPE "+name+" ") }
	served, between, missing := listed(t)
	for _, name := range served {
		// The Prometheus library reports fewer process metrics on other systems.
		if !has(name) && (runtime.GOOS == "linux" || !strings.HasPrefix(name, "process_")) {
			t.Errorf("%s is not served", name)
		}
	}
	for _, name := range slices.Concat(between, missing) {
		if has(name) || slices.Contains(served, name) {
			t.Errorf("%s is served", name)
		}
	}
	for _, name := range dashboards {
		if !slices.Contains(slices.Concat(served, between, missing), name) {
			t.Errorf("the page says nothing of %s", name)
		}
	}
}

// deed is something that a node does, with the metrics that must move by it.
type deed struct {
	name  string
	do    func(context.Context, *measuredNode) error
	moves string
}

func deeds() []deed {
	return slices.Concat(keyDeeds(), leaseDeeds(), watchDeeds(), nodeDeeds(), budgetDeeds())
}

func budgetDeeds() []deed {
	return []deed{{
		name: "exhaust a budget",
		do: func(ctx context.Context, n *measuredNode) error {
			b := n.member.Budgets.Add(budget.Config{Name: "test", Limit: 1 << 20, Queue: 1})
			for range 3 { // one holds, one waits and one is refused
				go func() { _, _ = b.Acquire(ctx, 1<<20) }()
			}
			return nil
		},
		moves: `latchkey_budget_limit latchkey_budget_used latchkey_budget_waiting latchkey_budget_waits_total
			latchkey_budget_wait_seconds_total latchkey_budget_refusals_total`,
	}}
}

func keyDeeds() []deed {
	key := []byte("k")
	return []deed{
		{"put", func(ctx context.Context, n *measuredNode) error {
			_, err := pb.NewKVClient(n.conn).Put(ctx, &pb.PutRequest{Key: key, Value: []byte("value")})
			return err
		}, `grpc_server_started_total grpc_server_handled_total grpc_server_msg_received_total grpc_server_msg_sent_total
			grpc_server_handling_seconds etcd_network_client_grpc_sent_bytes_total etcd_network_client_grpc_received_bytes_total
			etcd_disk_wal_fsync_duration_seconds etcd_disk_wal_write_bytes_total etcd_disk_backend_commit_duration_seconds
			etcd_server_proposals_committed_total etcd_server_proposals_applied_total
			etcd_server_client_requests_total etcd_server_request_duration_seconds etcd_server_apply_duration_seconds
			etcd_mvcc_put_total etcd_debugging_mvcc_total_put_size_in_bytes etcd_debugging_mvcc_keys_total
			etcd_debugging_mvcc_current_revision etcd_mvcc_db_total_size_in_bytes etcd_mvcc_db_total_size_in_use_in_bytes
			latchkey_shard_keys latchkey_shard_bytes latchkey_shard_writes_total latchkey_store_current_bytes`},
		{"range", func(ctx context.Context, n *measuredNode) error {
			_, err := pb.NewKVClient(n.conn).Range(ctx, &pb.RangeRequest{Key: key})
			return err
		}, `etcd_mvcc_range_total etcd_server_request_duration_seconds latchkey_shard_reads_total`},
		{"transaction", func(ctx context.Context, n *measuredNode) error {
			op := &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: key}}}
			_, err := pb.NewKVClient(n.conn).Txn(ctx, &pb.TxnRequest{Success: []*pb.RequestOp{op, op}})
			return err
		}, `etcd_mvcc_txn_total etcd_mvcc_range_total`},
		{"delete", func(ctx context.Context, n *measuredNode) error {
			_, err := pb.NewKVClient(n.conn).DeleteRange(ctx, &pb.DeleteRangeRequest{Key: key})
			return err
		}, `etcd_mvcc_delete_total etcd_debugging_mvcc_keys_total`},
		{"compaction", func(ctx context.Context, n *measuredNode) error {
			_, err := pb.NewKVClient(n.conn).Compact(ctx, &pb.CompactionRequest{Revision: 3, Physical: true})
			return err
		}, `etcd_debugging_mvcc_compact_revision etcd_debugging_mvcc_db_compaction_keys_total
			etcd_debugging_mvcc_db_compaction_last etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds
			etcd_debugging_mvcc_db_compaction_total_duration_milliseconds`},
	}
}

func leaseDeeds() []deed {
	grant := func(id int64) func(context.Context, *measuredNode) error {
		return func(ctx context.Context, n *measuredNode) error {
			_, err := pb.NewLeaseClient(n.conn).LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: id, TTL: 1})
			return err
		}
	}
	return []deed{
		{"grant", grant(1), `etcd_debugging_lease_granted_total etcd_debugging_lease_ttl_total`},
		{"renewal", func(ctx context.Context, n *measuredNode) error {
			s, err := pb.NewLeaseClient(n.conn).LeaseKeepAlive(ctx)
			if err == nil {
				err = s.Send(&pb.LeaseKeepAliveRequest{ID: 1})
			}
			if err == nil {
				_, err = s.Recv()
			}
			return err
		}, `etcd_debugging_lease_renewed_total etcd_server_client_requests_total`},
		{"revocation", func(ctx context.Context, n *measuredNode) error {
			_, err := pb.NewLeaseClient(n.conn).LeaseRevoke(ctx, &pb.LeaseRevokeRequest{ID: 1})
			return err
		}, `etcd_debugging_lease_revoked_total`},
		{"end of a lease", func(ctx context.Context, n *measuredNode) error {
			if err := grant(2)(ctx, n); err != nil {
				return err
			}
			for ended := 0.0; ended == 0; ended = n.values()["etcd_debugging_server_lease_expired_total"] {
				if ctx.Err() != nil {
					return ctx.Err()
				}
				time.Sleep(10 * time.Millisecond)
			}
			return nil
		}, `etcd_debugging_lease_revoked_total etcd_debugging_server_lease_expired_total`},
	}
}

func watchDeeds() []deed {
	key := []byte("w")
	var group *mvcc.Group
	return []deed{
		{"watch", func(ctx context.Context, n *measuredNode) error {
			s, err := pb.NewWatchClient(n.conn).Watch(ctx)
			if err != nil {
				return err
			}
			create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: key}}
			if err := s.Send(&pb.WatchRequest{RequestUnion: create}); err != nil {
				return err
			}
			if _, err := s.Recv(); err != nil {
				return err
			}
			if _, err := direct.To(n.router).Put(ctx, &pb.PutRequest{Key: key}); err != nil {
				return err
			}
			_, err = s.Recv()
			return err
		}, `etcd_debugging_mvcc_watch_stream_total etcd_debugging_mvcc_watcher_total etcd_debugging_mvcc_events_total`},
		{"watch of history", func(_ context.Context, n *measuredNode) error {
			for _, d := range n.replicas.Serving() {
				group = d.Store().NewGroup()
			}
			group.Add(1, mvcc.WatchOptions{Key: key, Start: 1})
			return nil
		}, `etcd_debugging_mvcc_slow_watcher_total`},
		{"unread event", func(ctx context.Context, n *measuredNode) error {
			group.Add(2, mvcc.WatchOptions{Key: key})
			_, err := direct.To(n.router).Put(ctx, &pb.PutRequest{Key: key})
			return err
		}, `etcd_debugging_mvcc_pending_events_total`},
		{
			"its end", func(context.Context, *measuredNode) error { group.Close(); return nil },
			`etcd_debugging_mvcc_pending_events_total etcd_debugging_mvcc_slow_watcher_total`,
		},
	}
}

func nodeDeeds() []deed {
	return []deed{
		{"health", func(_ context.Context, n *measuredNode) error {
			n.get("/health")
			n.get("/livez")
			return nil
		}, `etcd_server_health_success etcd_server_healthcheck etcd_server_healthchecks_total`},
		{"alarm", func(ctx context.Context, n *measuredNode) error {
			for _, action := range []pb.AlarmRequest_AlarmAction{pb.AlarmRequest_ACTIVATE, pb.AlarmRequest_DEACTIVATE} {
				_, err := pb.NewMaintenanceClient(n.conn).Alarm(ctx, &pb.AlarmRequest{Action: action, Alarm: pb.AlarmType_NOSPACE})
				if err != nil {
					return err
				}
				n.get("/health")
			}
			return nil
		}, `etcd_server_health_failures etcd_server_request_duration_seconds`},
		{"defragmentation", func(ctx context.Context, n *measuredNode) error {
			_, err := pb.NewMaintenanceClient(n.conn).Defragment(ctx, &pb.DefragmentRequest{})
			return err
		}, `etcd_disk_backend_defrag_duration_seconds latchkey_disk_state_bytes`},
		{"large value", func(ctx context.Context, n *measuredNode) error {
			_, err := pb.NewKVClient(n.conn).Put(ctx, &pb.PutRequest{Key: []byte("large"), Value: make([]byte, 1<<20)})
			return err
		}, `latchkey_disk_raft_log_bytes`},
		{"backup", func(ctx context.Context, n *measuredNode) error {
			s, err := pb.NewMaintenanceClient(n.conn).Snapshot(ctx, &pb.SnapshotRequest{})
			for err == nil {
				_, err = s.Recv()
			}
			if errors.Is(err, io.EOF) {
				return nil
			}
			return err
		}, `etcd_disk_backend_snapshot_duration_seconds`},
		{"user", func(ctx context.Context, n *measuredNode) error {
			_, err := pb.NewAuthClient(n.conn).UserAdd(ctx, &pb.AuthUserAddRequest{Name: "u", Password: "p"})
			return err
		}, `latchkey_password_hashes_total etcd_debugging_auth_revision etcd_server_request_duration_seconds`},
		{"read of a compacted revision", func(ctx context.Context, n *measuredNode) error {
			kv := pb.NewKVClient(n.conn)
			put, err := kv.Put(ctx, &pb.PutRequest{Key: []byte("k")})
			if err != nil {
				return err
			}
			if _, err := kv.Compact(ctx, &pb.CompactionRequest{Revision: put.GetHeader().GetRevision()}); err != nil {
				return err
			}
			if _, err := kv.Range(ctx, &pb.RangeRequest{Key: []byte("k"), Revision: 1}); err == nil {
				return errors.New("read a compacted revision")
			}
			return nil
		}, `latchkey_request_refusals_total`},
		{"impatience", abandon, `etcd_server_proposals_failed_total`},
		// What a healthy node does not do.
		{"slowness", func(_ context.Context, n *measuredNode) error {
			n.metrics.Applied("Put", false, time.Second)
			n.metrics.Confirmed(time.Second, nil)
			return nil
		}, `etcd_server_slow_apply_total etcd_server_slow_read_indexes_total`},
		{"lost leadership", func(_ context.Context, n *measuredNode) error {
			n.metrics.Confirmed(0, errors.New("not leader"))
			return nil
		}, `etcd_server_read_indexes_failed_total`},
	}
}

// abandon gives up on a put while nothing can be applied, which pends until then.
func abandon(ctx context.Context, n *measuredNode) (err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for _, d := range n.replicas.Serving() {
		d.Replica().Between(func() {
			done := make(chan error, 1)
			go func() {
				_, err := direct.To(n.router).Put(ctx, &pb.PutRequest{Key: []byte("k")})
				done <- err
			}()
			for n.values()["etcd_server_proposals_pending"] != 1 {
				if ctx.Err() != nil {
					break
				}
				time.Sleep(time.Millisecond)
			}
			cancel()
			if got := <-done; !errors.Is(got, context.Canceled) {
				err = fmt.Errorf("an abandoned put: %w", got)
			}
		})
	}
	return err
}

// fixed are the metrics that say what does not change while one node serves.
var fixed = map[string]float64{
	"etcd_server_has_leader": 1, "etcd_server_is_leader": 1, "etcd_server_is_learner": 0,
	"etcd_server_leader_changes_seen_total": 1, "etcd_server_id": 1, "etcd_server_version": 1,
	"etcd_server_go_version": 1, "etcd_cluster_version": 1, "etcd_server_quota_backend_bytes": 2 << 30,
	"etcd_server_snapshot_apply_in_progress_total": 0, // TestSnapshotHealsDeposedLeader moves it
	"etcd_network_known_peers":                     1,
	"etcd_disk_defrag_inflight":                    0, "etcd_server_proposals_pending": 0, "latchkey_shards_led": 1, "latchkey_disk_slow": 0,
	"latchkey_peer_links_slow": 0, "latchkey_disk_space_level": 0, "latchkey_shards_out_of_space": 0,
	"latchkey_peer_detours":          0,
	"latchkey_build_info":            1,
	"latchkey_cluster_version":       system.Version,
	"latchkey_replicas_without_vote": 0, // TestLearner moves it
	// TestRetentionIsProjected moves this.
	"latchkey_retention_projected_bytes": 0,
	// TestCatchUpWaitsForSpace in e2e/cluster moves this.
	"latchkey_disk_snapshot_needed_bytes": 0,
	// TestCertificateExpiryMetric moves this.
	"latchkey_certificate_expiry_timestamp_seconds": math.Inf(1),
	// The tests in metrics_disasters_test.go move these.
	"latchkey_waiting": 0, "latchkey_alarm": 0, "latchkey_auto_restore_age_seconds": math.Inf(1),
	// TestCheckFindsUnmetPreconditions moves these.
	"latchkey_recovery_blocked": 0, "latchkey_recovery_setting": 0,
	// TestLockMetrics in e2e/server moves these.
	"latchkey_lock_acquires_total": 0, "latchkey_lock_wait_seconds": 0, "latchkey_lock_hold_seconds": 0, "latchkey_lock_waiters": 0,
	"latchkey_lock_expiries_total": 0, "latchkey_lock_deadlocks_total": 0, "latchkey_lock_force_releases_total": 0,
	// TestAStuckLockAlertsItsOwner in e2e/deploy moves these.
	"latchkey_lock_queue_waiters": 0, "latchkey_lock_oldest_wait_seconds": 0, "latchkey_lock_long_waits": 0,
	// TestRulesHoldForSingleAndGroupedCalls moves this.
	"latchkey_lock_stream_calls_total": 0,
	// TestShardListAndMetrics and TestRunningReshard in e2e/server move these.
	"latchkey_shard_is_leader": 1, "latchkey_shard_reshards_total": 0, "latchkey_shard_reshard_running": 0,
	// TestScaleOut in e2e/cluster moves these.
	"latchkey_placement_replicas": 1, "latchkey_placement_under_replicated_shards": 0,
	"latchkey_placement_moves_running": 0, "latchkey_placement_moves_total": 0,
	// TestUnsettledTransactions moves these.
	"latchkey_transactions_holding": 0, "latchkey_transactions_holding_oldest_seconds": 0, "latchkey_transactions_unfinished": 0,
}

// TestMetricsMove does one thing after the other and looks at what moves by it, for
// every metric that is served.
func TestMetricsMove(t *testing.T) {
	n := newMeasuredNode(t)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	covered := make(map[string]bool)
	for _, d := range deeds() {
		before := n.values()
		if err := d.do(ctx, n); err != nil {
			t.Fatalf("%s: %v", d.name, err)
		}
		for name := range strings.FieldsSeq(d.moves) {
			covered[name] = true
			// A client has its answer before the call counts as handled.
			for deadline := time.Now().Add(time.Minute); n.values()[name] == before[name]; time.Sleep(time.Millisecond) {
				if time.Now().After(deadline) {
					t.Errorf("%s: %s stays at %v", d.name, name, before[name])
					break
				}
			}
		}
	}
	values := n.values()
	for name, want := range fixed {
		if got, ok := values[name]; !ok || got != want {
			t.Errorf("%s is %v, want %v", name, got, want)
		}
	}
	covered["latchkey_disk_temporary_bytes"] = true // TestTemporaryFilesAreCounted moves it
	covered["latchkey_disk_free_bytes"] = true      // the console's test of a full disk moves it
	for _, name := range []string{"latchkey_repairs_total", "latchkey_repairs_recent", "latchkey_repair_pending"} {
		covered[name] = true // TestDamagedMajorityKeepsItsData moves them
	}
	served, _, _ := listed(t)
	for _, name := range served {
		if _, ok := fixed[name]; !ok && !covered[name] && !strings.HasPrefix(name, "process_") && !strings.HasPrefix(name, "os_fd_") {
			t.Errorf("nothing was done that moves %s", name)
		}
	}
}

// A rejected command is told from others by its labels.
func TestMetricsOperations(t *testing.T) {
	n := newMeasuredNode(t)
	_, err := pb.NewKVClient(n.conn).Put(t.Context(), &pb.PutRequest{Key: []byte("k"), Lease: 9})
	if err == nil {
		t.Fatal("a put with an unknown lease was taken")
	}
	const want = `etcd_server_apply_duration_seconds_count{op="Put",success="false",version="v3"} 1`
	if page := n.get("/metrics"); !strings.Contains(page, want) {
		t.Errorf("%s is not in %s", want, page)
	}
}

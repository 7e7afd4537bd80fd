package main

import (
	"bytes"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/test/freeport"
)

// adminRows are etcd's Maintenance and Cluster services, the HTTP pages, and Latchkey's admin APIs.
func adminRows() []row {
	return slices.Concat(on(membership,
		row{name: "status", also: alsoJSON, run: nodeStatus},
		row{name: "alarm-list", also: alsoJSON, run: alarms},
		row{name: "hash-empty", also: alsoJSON, run: hash},
		row{name: "hash-kv-empty", also: alsoJSON, run: hashKV},
		row{name: "backup-empty", also: alsoJSON, run: snapshot},
		row{name: "defragment-empty", also: alsoJSON, run: defragment},
		row{name: "compact-one", also: alsoJSON, run: compactOne},
		row{name: "member-list", also: alsoJSON, run: func(t *trial) { t.each(func(int) { t.members() }) }},
		row{name: "member-update", also: alsoJSON, run: updateMember},
		row{name: "health.http", run: page("/health", `"true"`)},
		row{name: "readyz.http", run: page("/readyz", "ok")},
		row{name: "livez.http", run: page("/livez", "ok")},
		row{name: "version.http", run: page("/version", "etcdserver")},
		row{name: "metrics.http", run: page("/metrics", "etcd_server_has_leader 1")},
		row{name: "console.http", own: true, run: page("/ui/", "<html")},
		row{name: "admin-shards", own: true, run: listShards},
		row{name: "admin-shards.http", own: true, run: page("/api/v1/shards", `"leader"`)},
		row{name: "admin-placement", own: true, run: placement},
		row{name: "admin-placement.http", own: true, run: page("/api/v1/placement", `"nodes"`)},
		row{name: "admin-check", own: true, run: checkCluster},
		row{name: "admin-check.http", own: true, run: page("/api/v1/check", `"ok"`)},
		row{name: "admin-quotas", own: true, run: listQuotas},
		row{name: "admin-quotas.http", own: true, run: page("/api/v1/quotas", `"quotas"`)},
		row{name: "admin-budgets.http", own: true, run: page("/api/v1/budgets", `"budgets"`)},
		row{name: "admin-members", own: true, run: listMembers},
		row{name: "admin-upgrade", own: true, run: upgradeStatus},
		row{name: "member-add-remove", also: alsoJSON, run: addAndRemoveMember},
	), on(manyShards,
		row{name: "shards-status", by: byShards, run: nodeStatus},
		row{name: "shards-metrics.http", by: byShards, run: page("/metrics", "etcd_server_has_leader 1")},
		row{name: "shards-list", by: byShards, own: true, run: listShards},
	))
}

// page returns a row that gets a page, which must contain some text.
func page(path, want string) func(*trial) {
	return func(t *trial) {
		t.each(func(int) {
			text, err := fetch(t.ctx, t.url+path, nil)
			t.check(err, bytes.Contains(text, []byte(want)))
		})
	}
}

func nodeStatus(t *trial) {
	t.each(func(int) {
		resp, err := t.maintenance().Status(t.ctx, &pb.StatusRequest{})
		t.check(err, resp.GetLeader() != 0)
	})
}

func alarms(t *trial) {
	t.each(func(int) {
		resp, err := t.maintenance().Alarm(t.ctx, &pb.AlarmRequest{})
		t.check(err, len(resp.GetAlarms()) == 0)
	})
}

func hash(t *trial) {
	t.each(func(int) {
		resp, err := t.maintenance().Hash(t.ctx, &pb.HashRequest{})
		t.check(err, resp.GetHeader().GetRevision() > 0)
	})
}

func hashKV(t *trial) {
	t.each(func(int) {
		resp, err := t.maintenance().HashKV(t.ctx, &pb.HashKVRequest{})
		t.check(err, resp.GetHashRevision() > 0)
	})
}

func snapshot(t *trial) {
	t.each(func(int) {
		stream, err := t.maintenance().Snapshot(t.ctx, &pb.SnapshotRequest{})
		if t.ok(err) {
			t.check(nil, drain(t, stream, func(m *pb.SnapshotResponse) int { return len(m.GetBlob()) }) > 50*t.size)
		}
	})
}

func defragment(t *trial) {
	t.each(func(int) {
		_, err := t.maintenance().Defragment(t.ctx, &pb.DefragmentRequest{})
		t.ok(err)
	})
}

// compactOne times compactions that each remove one version.
func compactOne(t *trial) {
	revisions := make([]int64, t.calls)
	for i := range revisions {
		revisions[i] = t.put(t.key(0), nil)
	}
	t.each(func(i int) { t.compact(revisions[i]) })
}

func (t *trial) members() []*pb.Member {
	resp, err := pb.NewClusterClient(t.via).MemberList(t.ctx, &pb.MemberListRequest{Linearizable: true})
	t.check(err, len(resp.GetMembers()) == len(t.nodes.Nodes))
	return resp.GetMembers()
}

func updateMember(t *trial) {
	members := t.members()
	t.each(func(int) {
		resp, err := pb.NewClusterClient(t.via).MemberUpdate(t.ctx, &pb.MemberUpdateRequest{ID: members[0].GetID(), PeerURLs: members[0].GetPeerURLs()})
		t.check(err, len(resp.GetMembers()) == len(members))
	})
}

// addAndRemoveMember adds learners that never start. Each has its own address, because etcd derives the ID from it.
func addAndRemoveMember(t *trial) {
	t.calls = min(t.calls, 5)
	addresses, err := freeport.Addrs(t.calls)
	t.ok(err)
	members := pb.NewClusterClient(t.via)
	t.each(func(i int) {
		added, err := members.MemberAdd(t.ctx, &pb.MemberAddRequest{PeerURLs: []string{"http://" + addresses[i]}, IsLearner: true})
		t.check(err, added.GetMember().GetIsLearner())
		removed, err := members.MemberRemove(t.ctx, &pb.MemberRemoveRequest{ID: added.GetMember().GetID()})
		t.check(err, len(removed.GetMembers()) == len(t.nodes.Nodes))
	})
}

func listShards(t *trial) {
	t.each(func(int) {
		resp, err := latchkeyv1.NewPlacementClient(t.via).ListShards(t.ctx, &latchkeyv1.ListShardsRequest{})
		t.check(err, len(resp.GetShards()) > 0)
	})
}

func placement(t *trial) {
	t.each(func(int) {
		resp, err := latchkeyv1.NewPlacementClient(t.via).GetPlacement(t.ctx, &latchkeyv1.GetPlacementRequest{})
		t.check(err, resp.GetShards() > 0)
	})
}

func checkCluster(t *trial) {
	t.each(func(int) {
		resp, err := latchkeyv1.NewChecksClient(t.via).CheckCluster(t.ctx, &latchkeyv1.CheckClusterRequest{})
		t.check(err, len(resp.GetMembers()) == len(t.nodes.Nodes))
	})
}

func listQuotas(t *trial) {
	t.each(func(int) {
		resp, err := latchkeyv1.NewQuotasClient(t.via).ListQuotas(t.ctx, &latchkeyv1.ListQuotasRequest{})
		t.check(err, !resp.GetStale())
	})
}

func listMembers(t *trial) {
	t.each(func(int) {
		resp, err := latchkeyv1.NewMembersClient(t.via).ListMembers(t.ctx, &latchkeyv1.ListMembersRequest{})
		t.check(err, len(resp.GetMembers()) == len(t.nodes.Nodes))
	})
}

func upgradeStatus(t *trial) {
	t.each(func(int) {
		resp, err := latchkeyv1.NewUpgradesClient(t.via).GetUpgrade(t.ctx, &latchkeyv1.GetUpgradeRequest{})
		t.check(err, resp.GetClusterVersion() > 0)
	})
}

func usage(t *trial) {
	t.filled()
	t.each(func(int) {
		resp, err := latchkeyv1.NewUsageClient(t.via).GetUsage(t.ctx, &latchkeyv1.GetUsageRequest{})
		t.check(err, resp.GetLive().GetCount() > 0)
	})
}

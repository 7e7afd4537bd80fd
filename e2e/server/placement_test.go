//go:build integration

package server

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"

	"github.com/latchkey-db/latchkey/e2e/harness"
	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/shardmap"
)

const placementPath, setPath, drainPath, movePath = "/api/v1/placement", "/api/v1/placement/set", "/api/v1/placement/drain", "/api/v1/shards/move"

func TestImpossiblePlacementRequestsChangeNothing(t *testing.T) {
	t.Parallel()
	a := shardAdmin{harness.Serve(t, patient), t}
	a.run(1, "set a replication factor first", "placement", "drain", "default")
	a.run(1, "set a replication factor first", "move", "2", "default", "default")
	a.run(0, `warning: .* a shard does not survive the loss (?s:.*)Replication factor: +1\n`, "placement", "set", "--replication-factor", "1")
	for _, tc := range []struct {
		path, body string
		code       int
		text       string
	}{
		{setPath, `{}`, 400, "at least one setting"},
		{setPath, `{"replication_factor":2,"paused":true}`, 409, "the factor is 2, and 1 nodes"},
		{setPath, `{"replication_factor":-1}`, 400, "negative"},
		{setPath, `{"replication_factor":"three"}`, 400, "replication_factor"},
		{setPath, `{"replication_factor":4294967297}`, 400, "replication_factor"},
		{setPath, `{"auto_shard":true,"dead_after_seconds":1}`, 400, "between 5 and"},
		{setPath, `{"window_seconds":9223372036854775807}`, 400, "between 1 and 3600"},
		{setPath, `{"split_bytes":-5}`, 400, "the split size"},
		{setPath, `{"preferred_leaders":"default"}`, 400, "neither zone=NAME nor node=NAME"},
		{setPath, `{"preferred_leaders":"node=default,zone=typo"}`, 400, "no member matches"},
		{setPath, `{"auto_shard":"on"}`, 400, "auto_shard must be true or false"},
		{drainPath, `{"node":"default","cancel":1}`, 400, "cancel must be true or false"},
		{setPath, `{"factor":1}`, 400, "not a known field"},
		{drainPath, `{}`, 400, "a node is missing"},
		{drainPath, `{"node":"abc"}`, 404, "no member has the name"},
		{drainPath, `{"node":"default"}`, 409, "too few nodes"},
		{movePath, `{"shard":9,"from":"default","to":"default"}`, 404, "no such shard"},
		{movePath, `{"shard":2,"from":"default","to":"default"}`, 409, "already has a replica"},
		{movePath, `{"shard":2,"from":"default"}`, 400, "a node is missing"},
		{movePath, `{"shard":-2}`, 400, "shard"},
	} {
		a.want(tc.code, tc.text, tc.path, tc.body)
	}
	a.run(2, "at least one setting", "placement", "set")
	a.run(2, "on or off", "placement", "set", "--auto-shard", "yes")
	a.run(2, "whole seconds", "placement", "set", "--window", "500ms")
	a.run(2, "such as 256MiB", "placement", "set", "--split-size", "big")
	a.run(2, "invalid shard", "move", "x", "a", "b")
	a.run(0, `^Placement: +running on default\nReplication factor: +1\nAutomatic sharding: +off \(split at 500 writes/s or 256 MiB\)\n`+
		`Dead after: +5m0s\nWindow: +1m0s\n(?s:.*)\n\nNODE .*\ndefault +- +\w+ +voter +1 +1 `, "placement", "status")
	a.run(0, `^No steps are planned.\n$`, "placement", "plan")
	a.run(0, `default +- +\w+ +voter`, "placement", "undrain", "default")
}

func TestAHotLockIsReportedByName(t *testing.T) {
	t.Parallel()
	a := shardAdmin{harness.Serve(t, patient), t}
	a.run(0, "Automatic sharding: +on", "placement", "set", "--auto-shard", "on", "--window", "4s", "--split-load", "1")
	session, err := concurrency.NewSession(a.C, concurrency.WithTTL(600))
	harness.Must(t, session, err)
	ctx, stop := context.WithCancel(t.Context())
	var load sync.WaitGroup
	defer load.Wait()
	defer stop()
	load.Go(func() {
		for m := concurrency.NewMutex(session, "jobs/<b>\n\x1b"); ctx.Err() == nil; {
			if m.Lock(ctx) == nil {
				_ = m.Unlock(ctx) // the next Lock finds the key if this fails
			}
		}
	})
	a.await(`"name_base64":"am9icy88Yj4KGw==","is_lock":true`, placementPath)
	a.run(0, `\nHot lock: "jobs/<b>\\n\\x1b" takes most of the \d+ writes/s of shard 2, `, "placement", "plan")
}

func TestTheLockCommandOpensItsSessionOnTheLocksShard(t *testing.T) {
	t.Parallel()
	a := shardAdmin{harness.Serve(t, patient, "--initial-splits=b,c,d"), t}
	shards := shardmap.FirstMap([][]byte{[]byte("b"), []byte("c"), []byte("d")})
	puts := a.C.Watch(a.Bound(), "", clientv3.WithPrefix(), clientv3.WithRev(1), clientv3.WithFilterDelete())
	for _, name := range []string{"a", "b", "c", "d"} {
		a.run(0, "", "lock", name, "--", "/bin/sh", "-c", ":")
		events := (<-puts).Events
		if len(events) != 1 {
			t.Fatalf("the lock %s has the events %v", name, events)
		}
		if kv := events[0].Kv; shards.Owner(keys.LeasePosition(kv.Lease)) != shards.Owner(keys.Position(kv.Key)) {
			t.Errorf("the lease of %s is on another shard", kv.Key)
		}
	}
}

func TestALargeShardIsSplitBetweenLocks(t *testing.T) {
	t.Parallel()
	a := shardAdmin{harness.Serve(t, patient), t}
	for i := range 8 {
		lease, err := a.C.Grant(a.Bound(), 600)
		harness.Must(t, lease, err)
		for _, name := range []string{"a", "b"}[:1+i/3%2] { // the middle of the data lies inside lock a
			_, err = a.C.Put(a.Bound(), fmt.Sprintf("%s/%x", name, lease.ID), strings.Repeat("v", 8<<10), clientv3.WithLease(lease.ID))
			harness.Must(t, 0, err)
		}
	}
	a.run(0, "", "placement", "set", "--auto-shard", "on", "--window", "1s", "--split-size", "80KiB")
	a.await(`"start":"b/"`, shardsPath)
}

func TestPreferenceIsSetAndCleared(t *testing.T) {
	t.Parallel()
	a := shardAdmin{harness.Serve(t, patient), t}
	a.run(0, `Preferred leaders: +node=default\n`, "placement", "set", "--preferred-leaders", "node=default")
	a.run(0, `"preferred_leaders": ?""`, "placement", "set", "--preferred-leaders", "", "--json")
}

package sim

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

// These tests are about serializable reads through a gateway whose knowledge of a remote shard is stale.

// streamValues returns the values of a serializable range stream.
func (p *process) streamValues(ctx context.Context, key, end string) (values string, err error) {
	req := &pb.RangeRequest{Key: []byte(key), RangeEnd: []byte(end), Serializable: true}
	err = p.router.RangeStream(ctx, req, 1<<20, func(chunk *pb.RangeResponse) error {
		for _, kv := range chunk.Kvs {
			values += string(kv.Value)
		}
		return nil
	})
	return values, err
}

// compactB has node 4 write to shard B and compact it, and waits until the providers have done so.
func (c *cluster) compactB() {
	c.tb.Helper()
	rev := c.at(4).put(c.tb, "b/x", "1")
	c.at(4).compact(c.tb, rev)
	c.eventually("the providers have compacted", func() bool {
		for _, node := range []uint64{4, 5, 6} {
			if c.at(node).shards()[shardB].Store().Compacted() < rev {
				return false
			}
		}
		return true
	})
}

func TestRemoteStreamStartsAboveACompaction(t *testing.T) {
	gateway(t, func(c *cluster, gate *process) {
		gate.put(c.tb, "b/first", "")
		c.compactB()
		if values, err := gate.streamValues(c.ctx, "b/", "b0"); err != nil || values != "1" {
			c.tb.Errorf("streamed %q, %v", values, err)
		}
	})
}

// Shard A cannot advance, and shard B has compacted A's revision away, so no revision suits both.
func TestReadBelowARemoteCompactionEnds(t *testing.T) {
	gateway(t, func(c *cluster, gate *process) {
		c.cutPower(2)
		c.cutPower(3)
		time.Sleep(4 * gate.election())
		c.compactB()
		ctx, cancel := context.WithTimeout(c.ctx, time.Minute)
		defer cancel()
		_, err := gate.router.Range(ctx, &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte("c"), Serializable: true})
		if !errors.Is(err, raft.ErrTimeout) || ctx.Err() != nil {
			c.tb.Errorf("the read: %v, want the request timeout", err)
		}
	})
}

// No provider knows a leader, and the one that takes the read stalls.
func TestGatewayLeavesAStalledLeaderlessProvider(t *testing.T) {
	gateway(t, func(c *cluster, gate *process) {
		c.cutPower(4)
		c.net.sever(link{5, 6}, link{6, 5})
		time.Sleep(4 * gate.election())
		ctx, cancel := context.WithTimeout(c.ctx, time.Minute)
		defer cancel()
		stall := time.Now().Add(gate.election())
		c.setInterfere(func(k call) interference {
			switch {
			case k.from != 1 || !strings.HasPrefix(k.name, "Provider"):
			case time.Now().Before(stall):
				return interference{refuse: k.to != 5}
			case k.to == 5:
				return interference{before: time.Hour}
			}
			return interference{}
		})
		if _, err := gate.router.Range(ctx, &pb.RangeRequest{Key: []byte("b/first"), Serializable: true}); err != nil {
			c.tb.Errorf("the read: %v", err)
		}
	})
}

// The gateway has not heard of a revocation. It learns of later revisions from reports, which carry no auth epoch.
func TestRemoteStreamShowsNothingAfterARevocation(t *testing.T) {
	o := options{seed: testenv.Seed(t), snapshotEntries: never, tick: 200 * time.Millisecond, members: 5, factor: 3}
	untilShown(t, o, func(c *cluster) {
		c.lead(1, 1)
		c.lead(shardA, 1)
		c.at(1).enableUsers(c.tb)
		stale := c.at(5)
		if _, err := stale.router.ConfirmUsers(c.ctx); err != nil {
			c.tb.Fatal(err)
		}
		u := stale.as(c.tb, "u")
		if _, err := stale.putting(u, "a/x", "public").wait(); err != nil || len(stale.shards()) > 0 {
			c.tb.Fatalf("a put through a node with %d replicas: %v", len(stale.shards()), err)
		}
		known := stale.router.Revision()
		c.forget(5)()
		c.at(1).change(c.tb, revokeRole())
		if _, err := c.at(1).putting(c.at(1).as(c.tb, "root"), "a/x", "secret").wait(); err != nil {
			c.tb.Fatal(err)
		}
		c.eventually("a report arrives", func() bool { return stale.router.Revision() > known })
		if values, err := stale.streamValues(u, "a/", "a0"); values == "secret" || !turnedAway(err) {
			c.tb.Errorf("streamed %q, %v", values, err)
		}
	})
}

package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/internal/base/timing"
)

const (
	acquiresTotal = "latchkey_lock_acquires_total"
	// reportTimeout exceeds the five seconds for which a node buffers spans, and the delay of a quota's usage.
	reportTimeout = 10 * time.Second
)

// checkPeerTLS fails unless all peer URLs use TLS. The client URLs need no check, because bench could not connect.
func checkPeerTLS(ctx context.Context, admin *clientv3.Client) error {
	list, err := admin.MemberList(ctx)
	if err != nil {
		return fmt.Errorf("list members: %w", err)
	}
	for _, m := range list.Members {
		for _, url := range m.PeerURLs {
			if !strings.HasPrefix(url, "https://") {
				return fmt.Errorf("TLS is not in effect: %s has the peer URL %s", m.Name, url)
			}
		}
	}
	return nil
}

// checkUser fails unless the cluster confines the user of bench to its prefix.
func checkUser(ctx context.Context, c *faults.Cluster, password string) error {
	user, err := dial(ctx, c, benchUser, password)
	if err != nil {
		return fmt.Errorf("log in: %w", err)
	}
	defer func() { _ = user.Close() }()
	if _, err := user.Get(ctx, "elsewhere"); !errors.Is(err, rpctypes.ErrPermissionDenied) {
		return errors.Join(errors.New("auth is not in effect: a read outside the user's prefix was not denied"), err)
	}
	return nil
}

// checkLoad fails unless the lock cycles that have just ended used all shards, and the quota and tracing if s has them.
func (r running) checkLoad(ctx context.Context, s settings, shards int) error {
	checks := []func(series) error{func(m series) error { return checkSpread(m, shards) }}
	if s.quota {
		checks = append(checks, checkQuota) // before the wait for spans, because the write rate decays
	}
	if s.tracing {
		checks = append(checks, func(m series) error { return checkTracing(m, float64(r.traces.acquires.Load())) })
	}
	var token string
	if r.rootToken != nil { // only root sees the quota's metrics
		var err error
		if token, err = r.rootToken(ctx); err != nil {
			return fmt.Errorf("log in as root: %w", err)
		}
	}
	for deadline := time.Now().Add(reportTimeout); len(checks) > 0; {
		m, err := r.scrape(ctx, token)
		if err != nil {
			return err
		}
		if err := checks[0](m); err == nil {
			checks = checks[1:]
		} else if time.Now().After(deadline) || !timing.Sleep(ctx, 200*time.Millisecond) {
			return err
		}
	}
	return nil
}

// checkSpread requires that each shard has at least a quarter of an even share of the writes.
func checkSpread(m series, shards int) error {
	writes, total, busy := m.by("latchkey_shard_writes_total", "shard", ""), 0.0, 0
	for _, n := range writes {
		total += n
	}
	for _, n := range writes {
		if n >= max(total/float64(4*shards), 1) {
			busy++
		}
	}
	if busy != shards {
		return fmt.Errorf("the locks are not spread over %d shards: the writes by shard are %v", shards, writes)
	}
	return nil
}

func checkQuota(m series) error {
	if m.by("latchkey_quota_usage", "prefix", `limit="writes_per_second"`)[keyPrefix] == 0 {
		return errors.New("the quota is not in effect: it has counted no writes")
	}
	if n := m.by("latchkey_quota_exceeded_total", "prefix", "")[keyPrefix]; n > 0 {
		return fmt.Errorf("the quota is too low for the load: it has rejected %.0f writes", n)
	}
	return nil
}

// checkTracing compares the spans of acquires with the sampling rate. It allows for 20% and four standard deviations.
func checkTracing(m series, spans float64) error {
	granted := m.by(acquiresTotal, "outcome", "")["granted"]
	if want := granted * tracedPerMillion / 1e6; spans == 0 || math.Abs(spans-want) > want/5+4*math.Sqrt(want) {
		return fmt.Errorf("tracing is not in effect as configured: the collector has %.0f spans of acquires, want about %.0f", spans, want)
	}
	return nil
}

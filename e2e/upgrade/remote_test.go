//go:build upgrade

package upgrade

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/client"
	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/e2e/harness"
)

// Six nodes hold two shards, so that each is a gateway to a remote shard. The load is concurrent enough for batches.
// The operator's commands of this build work in the mixed cluster.
func TestUpgradeWithRemoteShards(t *testing.T) {
	r := startRolling(t, faults.Options{Nodes: 6, Args: []string{"--initial-splits=m", "--replication-factor=3"}})
	// With this threshold, usage looks for a split key in each shard.
	r.prints(r.Nodes[0], "placement set --split-load 1", "split at 1 writes/s")
	chains := faults.NewChains(r.report, 3*len(r.Nodes), r.clients)
	chains.Pause = 20 * time.Millisecond
	finish := r.startLoad(
		chains,
		faults.NewLeases(r.report, 4, 10, 25*time.Second, r.clients),
		faults.NewMutexes(r.report, 2, r.clients),
		&goClients{report: r.report, nodes: r.clients},
	)
	r.upgrade(func(upgraded int) {
		r.checkRemoteWrites()
		switch upgraded {
		case 1:
			r.checkCommands(0)
		case len(r.Nodes) - 2:
			r.checkCommands(len(r.Nodes) - 1)
		}
	})
	r.checkRemoteWrites()
	finish()
	r.checkRemoteGroups()
}

// eventually retries a check, which a change of leader can disturb.
func (r *rolling) eventually(what string, check func(context.Context) error) {
	r.t.Helper()
	retries, cancel := context.WithTimeout(r.ctx, 30*time.Second)
	defer cancel()
	if err := harness.UntilDone(retries, func() error { return check(r.ctx) }); err != nil {
		r.t.Fatalf("%s: %v", what, err)
	}
}

// remotePrefix returns a prefix of keys on a shard of which a node has no replica.
func (r *rolling) remotePrefix(node int) (prefix string) {
	r.t.Helper()
	name := r.Nodes[node].Name
	r.eventually("the test did not reach its precondition", func(ctx context.Context) error {
		list, err := faults.ListShards(ctx, r.clients[node])
		for _, s := range list.GetShards() {
			if !slices.ContainsFunc(s.GetReplicas(), func(r *latchkeyv1.Replica) bool { return r.GetName() == name }) {
				prefix = string(s.GetStart()) + "-remote/" + name + "/"
				return nil
			}
		}
		return errors.Join(err, fmt.Errorf("%s has no remote shard: %v", name, list))
	})
	return prefix
}

// concurrently runs enough calls at once for a gateway to batch them, and returns their errors.
func concurrently(call func(i int) error) error {
	errs := make([]error, 16)
	var wg sync.WaitGroup
	for i := range errs {
		wg.Go(func() { errs[i] = call(i) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

// checkRemoteWrites requires that each node serves concurrent writes to its remote shard without an error. The
// workloads retry, and so would hide a batch that an old node rejects.
func (r *rolling) checkRemoteWrites() {
	r.t.Helper()
	for node, c := range r.clients {
		prefix := r.remotePrefix(node)
		r.eventually("concurrent writes to "+prefix, func(ctx context.Context) error {
			return concurrently(func(i int) (err error) {
				for n := 0; n < 3 && err == nil; n++ {
					_, err = c.Put(ctx, fmt.Sprint(prefix, i), "")
				}
				return err
			})
		})
	}
}

// checkRemoteGroups requires that each node groups acquires for its remote shard, which it does only in batches. No
// other load may run, because the metric counts the groups of all shards.
func (r *rolling) checkRemoteGroups() {
	r.t.Helper()
	const grouped = `latchkey_lock_stream_calls_total{path="grouped",reason=""}`
	for node, n := range r.Nodes {
		prefix, c := r.remotePrefix(node), client.New(r.clients[node])
		session, err := c.OpenFor(r.ctx, time.Hour, prefix) // too long for a renewal, which would count too
		succeed(r.t, err)
		before, err := n.Metric(r.ctx, grouped)
		succeed(r.t, err)
		r.eventually("acquires of "+prefix, func(ctx context.Context) error {
			succeed(r.t, concurrently(func(i int) error {
				g, err := session.Acquire(ctx, fmt.Sprint(prefix, i))
				if err != nil {
					return err
				}
				return g.Release(ctx)
			}))
			after, err := n.Metric(ctx, grouped)
			if err == nil && after == before {
				return errors.New("no call was grouped")
			}
			return err
		})
		succeed(r.t, c.Close(r.ctx))
	}
}

// checkCommands runs the operator's commands through an upgraded node and an old one, while placement runs on a given node.
func (r *rolling) checkCommands(placement int) {
	r.t.Helper()
	r.runPlacementOn(placement)
	first, last := r.Nodes[0], r.Nodes[len(r.Nodes)-1]
	status := []string{`Shards: +2, `, `WRITES/S +CPU\n`}
	for _, n := range r.Nodes {
		status = append(status, `(?m)^`+n.Name+` .* \d+% of `)
	}
	for _, through := range []*faults.Node{first, last} {
		r.prints(through, "placement status", status...)
		r.prints(through, "placement plan", `^(No steps are planned|SHARD +STEP)`)
		r.prints(through, "shard list", `WRITES/S(\n\d+ .* n\d +n\d,n\d,n\d .* [\d.]+){2}$`)
		r.prints(through, "usage", `\bz/`)
	}
}

// runPlacementOn makes a node lead the system shard. A transfer can end with the election of another node.
func (r *rolling) runPlacementOn(node int) {
	r.t.Helper()
	r.eventually("move the system shard's leader", func(ctx context.Context) error {
		r.moveLeader(func(int) int { return node })
		s, err := r.clients[node].Status(ctx, r.Nodes[node].Client)
		if err == nil && s.Leader != s.Header.MemberId {
			return fmt.Errorf("%x leads instead of %s", s.Leader, r.Nodes[node].Name)
		}
		return err
	})
}

// prints runs a command of this build until its output matches all patterns.
func (r *rolling) prints(through *faults.Node, command string, patterns ...string) {
	r.t.Helper()
	r.eventually(command+" through "+through.Name, func(context.Context) error {
		out, err := output(r.now, append(strings.Fields(command), "--endpoints", through.Client)...)
		for _, pattern := range patterns {
			if err == nil && !regexp.MustCompile(pattern).MatchString(out) {
				err = fmt.Errorf("want %s, got\n%s", pattern, out)
			}
		}
		return err
	})
}

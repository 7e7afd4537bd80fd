// Package admin is the administrative API: the gRPC services Placement, Quotas, Usage, Members, Checks and Upgrades of
// latchkey.v1. The first three and Checks also have an HTTP form under /api/v1. A node mounts it on package api.
//
// This package is not a public API.
package admin

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/grpc"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/api/mount"
	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/base/lifetime"
	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/keyspace/tenant"
	"github.com/latchkey-db/latchkey/keyspace/usage"
	"github.com/latchkey-db/latchkey/placement"
	"github.com/latchkey-db/latchkey/placement/control"
	"github.com/latchkey-db/latchkey/router/reports"
	"github.com/latchkey-db/latchkey/system"
)

// Config describes the node that a Service runs on.
type Config struct {
	Cluster *system.Cluster
	// Replicas must have been started.
	Replicas *placement.Replicas
	Driver   *placement.Driver
	// Board and Reporter give the figures of remote and local shards.
	Board    *reports.Board
	Reporter *reports.Reporter
	Tenants  *tenant.Enforcer
	Usage    *usage.Service
	Budgets  *budget.Set
	// AskVersion is member.Member.AskVersion.
	AskVersion func(ctx context.Context, node uint64, announce uint32) (supported uint32, hold bool, err error)
	// Check is placement.Service.Check.
	Check func(ctx context.Context, stop func(*system.State) ([]uint64, error)) (*latchkeyv1.ClusterCheck, error)
	// SetExcluded bars a name from automatic joining, or lets it join again.
	SetExcluded func(ctx context.Context, name string, excluded bool) error
	// Election is Raft's election timeout.
	Election time.Duration
}

// Service is the administrative API of one node. It also collects the per-shard metrics.
type Service struct {
	c        Config
	outcomes outcomes
	budgets  budgetCache
	checked  checkCache
	counting *lifetime.Lifetime
}

var _ mount.Service = (*Service)(nil)

// Start returns a service and starts counting reshards and moves.
func Start(c Config) *Service {
	s := &Service{c: c, checked: newCheckCache()}
	state := c.Cluster.State()
	s.counting = lifetime.Start(func(ctx context.Context) { s.countOutcomes(ctx, state) })
	return s
}

// Close stops the counting.
func (s *Service) Close() { s.counting.Stop() }

// Register adds the services to a gRPC server.
func (s *Service) Register(g grpc.ServiceRegistrar, host mount.Host) {
	latchkeyv1.RegisterMembersServer(g, &members{mounted: mounted{s, host}})
	latchkeyv1.RegisterPlacementServer(g, &placementServer{mounted: mounted{s, host}})
	latchkeyv1.RegisterUpgradesServer(g, &upgrades{mounted: mounted{s, host}})
	latchkeyv1.RegisterChecksServer(g, &checks{mounted: mounted{s, host}})
	latchkeyv1.RegisterUsageServer(g, &usageServer{mounted: mounted{s, host}})
	latchkeyv1.RegisterQuotasServer(g, &quotas{mounted: mounted{s, host}})
}

// mounted is the Service on one server.
type mounted struct {
	s    *Service
	host mount.Host
}

// placementServer implements latchkey.v1.Placement.
type placementServer struct {
	latchkeyv1.UnsafePlacementServer
	mounted
}

type progressStream = grpc.ServerStreamingServer[latchkeyv1.ReshardProgress]

// ListShards returns the active shards. Without a quorum it returns the node's own view, marked as stale.
func (p *placementServer) ListShards(ctx context.Context, _ *latchkeyv1.ListShardsRequest) (*latchkeyv1.ListShardsResponse, error) {
	return inspect(ctx, p.mounted, func(ctx context.Context) *latchkeyv1.ListShardsResponse {
		current := p.s.catchUp(ctx)
		list := p.s.list()
		list.Stale = !current
		return list
	})
}

// Split adds split points.
func (p *placementServer) Split(r *latchkeyv1.SplitRequest, stream progressStream) error {
	return p.reshard(stream, "Split", r.GetKeys(), func(ctx context.Context, progress func(control.Progress)) error {
		return p.s.c.Driver.Split(ctx, r.GetKeys(), progress)
	})
}

// Merge removes a split point.
func (p *placementServer) Merge(r *latchkeyv1.MergeRequest, stream progressStream) error {
	return p.reshard(stream, "Merge", [][]byte{r.GetKey()}, func(ctx context.Context, progress func(control.Progress)) error {
		if len(r.GetKey()) == 0 {
			return fmt.Errorf("%w: it is empty", shardmap.ErrBadKey)
		}
		return p.s.c.Driver.Merge(ctx, r.GetKey(), progress)
	})
}

func (p *placementServer) reshard(stream progressStream, action string, keys [][]byte, run func(context.Context, func(control.Progress)) error) error {
	permitted, done := p.host.WhileRoot(stream)
	defer done()
	ctx := permitted.Context()
	// Quoting keeps binary keys, and the borders between keys, in a JSON log.
	err := p.change(ctx, action, fmt.Sprintf("%q", keys), func() error {
		return run(ctx, func(at control.Progress) {
			_ = permitted.SendMsg(&latchkeyv1.ReshardProgress{Reshard: reshardOf(at)}) // the last message reports a failure
		})
	})
	if err != nil {
		return err
	}
	return permitted.SendMsg(&latchkeyv1.ReshardProgress{Result: p.s.listChanged(ctx)})
}

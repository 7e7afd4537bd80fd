package node

import (
	"context"
	"fmt"
	"sync"

	"github.com/latchkey-db/latchkey/api"
	"github.com/latchkey-db/latchkey/api/admin"
	"github.com/latchkey-db/latchkey/api/mount"
	"github.com/latchkey-db/latchkey/internal/format/quota"
	"github.com/latchkey-db/latchkey/internal/peer"
	"github.com/latchkey-db/latchkey/node/config"
	"github.com/latchkey-db/latchkey/node/member"
	"github.com/latchkey-db/latchkey/placement"
	"github.com/latchkey-db/latchkey/router"
	"github.com/latchkey-db/latchkey/system"
)

// routed is a member whose replicas and router run. A function that needs those takes a routed instead of the member.
type routed struct {
	member   *member.Member
	cluster  *system.Cluster
	replicas *placement.Replicas
	router   *router.Router
}

// startRouter starts the router of a member whose data replicas have started.
func startRouter(m *member.Member) routed {
	m.StartRouter()
	return routed{member: m, cluster: m.Cluster, replicas: m.Replicas, router: m.Router}
}

// leads reports whether this node leads the system shard.
func (r routed) leads() bool { return r.cluster.Leader() == r.cluster.MemberID() }

// service is the API of a node.
type service struct {
	routed

	admin  *admin.Service
	server *api.Server
	ports  *clientPorts
	// drained makes the shutdown skip a service that Node.Stop has drained.
	drained sync.Once
}

// openService starts the member's router and creates the API, which serves no port yet.
func (e *env) openService(l *local, m *member.Member, mesh *peer.Mesh) (*service, error) {
	r := startRouter(m)
	if err := e.measureMember(l.storage, r, mesh); err != nil {
		return nil, err
	}
	admin, err := e.startAdmin(r)
	if err != nil {
		return nil, err
	}
	server, err := e.newServer(l, r, admin)
	if err != nil {
		return nil, err
	}
	s := &service{routed: r, admin: admin, server: server, ports: l.clients}
	e.shutdown.add(stopAPI, func() { immediately(s.drain) })
	e.metrics.Locks.FollowQuotas(func() quota.Table { return r.cluster.State().Quotas })
	e.metrics.Locks.ServePeers(&m.Calls)
	e.metrics.Expiries.ServePeers(&m.Calls)
	e.vitals.Start(e.metrics.Registry)
	e.shutdown.add(stopReporting, e.vitals.Close)
	return s, nil
}

// measureMember registers the metrics of the layers below the API.
func (e *env) measureMember(s *storage, r routed, mesh *peer.Mesh) error {
	if err := e.metrics.FollowMember(r.member, mesh.Reached); err != nil {
		return err
	}
	e.metrics.FollowDisk(r.member, s.db, s.space)
	e.measureRepairs()
	e.measureQuota(r)
	if g := r.member.Rollback; g != nil {
		e.metrics.Flag("rollback_detected", "1 while the destination has backups of a history that this cluster has lost in a rollback.", g.Detected)
	}
	return nil
}

// startAdmin starts the admin service, and registers the metrics of shards and tenants.
func (e *env) startAdmin(r routed) (*admin.Service, error) {
	m := r.member
	service := admin.Start(admin.Config{
		Tenants: m.Tenants, Budgets: m.Budgets, AskVersion: m.AskVersion, Check: m.Placement.Check, SetExcluded: m.Service(true).SetExcluded,
		Cluster: r.cluster, Replicas: r.replicas, Driver: m.Placing, Board: &m.Board, Reporter: m.Reporter, Election: e.flags.ElectionTimeout,
		Usage: m.Usage,
	})
	e.shutdown.add(stopObservers, service.Close)
	if err := e.metrics.Registry.Register(service); err != nil {
		return nil, fmt.Errorf("register shard metrics: %w", err)
	}
	if err := e.metrics.Registry.Register(m.Tenants); err != nil {
		return nil, fmt.Errorf("register quota metrics: %w", err)
	}
	return service, nil
}

// newServer translates the flags into the API's server.
func (e *env) newServer(l *local, r routed, admin *admin.Service) (*api.Server, error) {
	c, m := e.flags, r.member
	cfg := api.Config{
		Keyspace: m.Keyspace, Locks: m.Locks, Router: r.router, Cluster: m.Service(c.StrictReconfigCheck),
		Node:   maintenance{routed: r, secrets: l.secrets, electionTimeout: c.ElectionTimeout},
		Mounts: []mount.Service{admin}, Log: e.log, Metrics: e.metrics.Registry, Budgets: m.Budgets, Delivery: m.Delivery,
		BcryptCost: c.BcryptCost, DisableGateway: !c.EnableGateway, AllowedOrigins: c.CORS, AllowedHosts: c.HostWhitelist, AdvertisedURLs: c.AdvertiseClientURLs,
		MaxConcurrentStreams: c.MaxConcurrentStreams, ElectionTimeout: c.ElectionTimeout, RequestTimeout: e.requestTimeout(),
		ProgressInterval: c.ProgressInterval, PingMinTime: c.PingMinTime, PingInterval: c.PingInterval,
		PingTimeout: c.PingTimeout, EnablePprof: c.EnablePprof, ExtensiveMetrics: c.Metrics == config.ExtensiveMetrics,
		LockMetrics: e.metrics.Locks, Expiries: e.metrics.Expiries, Peers: m.Peers(), SlowRequest: c.SlowRequest,
		LockWaits: &e.metrics.Waits, LedShards: m.LedShards,
	}
	if l.tracer != nil {
		cfg.Tracing, cfg.CallTracing = l.tracer.Handler(), l.tracer.Calls
	}
	return api.NewServer(cfg)
}

// serve serves clients, unless they are served already.
func (s *service) serve() error { return s.ports.serve(s.server) }

// drain ends the API, and lets in-flight calls finish until ctx ends. Only the first call has an effect.
func (s *service) drain(ctx context.Context) {
	s.drained.Do(func() {
		s.server.Stop(ctx)
		s.ports.accepting.Wait()
		s.member.Locks.Close() // its cleanups would otherwise write while the node gives up the oracle
	})
}

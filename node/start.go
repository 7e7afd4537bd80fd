package node

import (
	"context"
	"fmt"
	"log/slog"
	"sync"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/backup/store"
	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/node/config"
	"github.com/latchkey-db/latchkey/node/member"
	"github.com/latchkey-db/latchkey/node/metrics"
	"github.com/latchkey-db/latchkey/node/tracing"
)

// start runs the steps of a start. Each step returns the part that it has built, and registers the part's release with
// e.shutdown. given has Options.Listeners. rejoin says that the start has failed because the member was removed, and that
// another start would ask to join again.
func (e *env) start(ctx context.Context, given *listeners) (n *Node, rejoin bool, err error) {
	l, err := e.openLocal(ctx, given)
	if err != nil {
		return nil, false, err
	}
	if err := e.loadBackup(l.storage); err != nil {
		return nil, false, l.storage.explain(err)
	}
	m, err := e.newMember(l)
	if err != nil {
		return nil, false, l.storage.explain(err)
	}
	n, err = e.runMember(ctx, l, m)
	if err != nil {
		return nil, e.wasRemoved(m) && !l.clients.serving, l.storage.explain(err)
	}
	return n, false, nil
}

// local has the parts that a node opens before it creates its member.
type local struct {
	// destination is nil without --backup-url.
	destination   store.Store
	clients       *clientPorts
	peerListeners *listeners
	secrets       peerSecrets
	// tracer is nil unless the flags enable tracing.
	tracer  *tracing.Tracer
	tokens  auth.Tokens
	storage *storage
}

// openLocal opens the ports, the data directory and the state store. It waits for other nodes only if the directory
// needs a repair or a join.
func (e *env) openLocal(ctx context.Context, given *listeners) (*local, error) {
	destination, err := openDestination(e.flags.Backup)
	if err != nil {
		return nil, err
	}
	clientListeners, err := e.listenClients(given)
	if err != nil {
		return nil, err
	}
	peerListeners, err := e.listenPeers()
	if err != nil {
		return nil, err
	}

	e.metrics.Waiting.Set(metrics.WaitRepair) // a join sets another reason
	dir, err := e.openDir(ctx, clientListeners, peerListeners)
	if err != nil {
		return nil, err
	}

	e.metrics.Waiting.Set(metrics.WaitLoading)
	e.logStarting(dir.Identity())
	secrets := e.openSecrets(dir)
	tracer, err := startTracer(e.flags, e.log)
	if err != nil {
		return nil, err
	}
	e.shutdown.add(stopReporting, func() { stopTracer(tracer) })
	clientTLS, err := e.loadClientTLS(clientListeners)
	if err != nil {
		return nil, err
	}
	tokens, err := readTokens(e.flags, e.log)
	if err != nil {
		return nil, err
	}
	storage, err := e.openStorage(dir)
	if err != nil {
		return nil, err
	}
	clients, err := e.openClientPorts(clientListeners, clientTLS)
	if err != nil {
		return nil, err
	}
	return &local{
		destination: destination, clients: clients, peerListeners: peerListeners,
		secrets: secrets, tracer: tracer, tokens: tokens, storage: storage,
	}, nil
}

// runMember finds the member's cluster, starts its replicas and serves clients. It waits for other nodes until ctx ends.
func (e *env) runMember(ctx context.Context, l *local, m *member.Member) (*Node, error) {
	peers, err := e.connectPeers(l, m)
	if err != nil {
		return nil, err
	}

	e.metrics.Waiting.Set(metrics.WaitJoin)
	if err := peers.finder.Await(ctx); err != nil {
		return nil, err
	}
	if err := m.CheckPeers(ctx, peers.mesh); err != nil {
		return nil, err
	}

	e.metrics.Waiting.Set(metrics.WaitLoading)
	if err := e.openRaftLogs(l.storage, m, peers.mesh); err != nil {
		return nil, err
	}

	e.metrics.Waiting.Set(metrics.WaitQuorum)
	if err := e.startSystemShard(ctx, l.storage, m, peers.joins); err != nil {
		return nil, err
	}
	// A node that waits long for a quorum opens its service during that wait.
	openService := sync.OnceValues(func() (*service, error) { return e.openService(l, m, peers.mesh) })
	if err := e.awaitQuorum(ctx, m, openService); err != nil {
		return nil, err
	}
	verifier, err := e.checkCorruption(ctx, m)
	if err != nil {
		return nil, err
	}
	service, err := openService()
	if err != nil {
		return nil, err
	}
	if err := e.startPeerWork(ctx, l.storage.dir, service.routed, peers.finder, verifier); err != nil {
		return nil, err
	}

	e.startJobs(l, service.routed)
	if err := service.serve(); err != nil {
		return nil, err
	}
	n := &Node{env: e, local: l, peering: peers, service: service, verifier: verifier}
	n.logServing()
	return n, nil
}

// startJobs starts the periodic work of a node that has a quorum.
func (e *env) startJobs(l *local, r routed) {
	e.startRetention(r)
	e.watchDisk(l.storage, r)
	e.startShrinker(l.storage, r)
	e.startBackups(l.destination, r)
	e.watchPreconditions(l, r)
	e.startEventLog(r)
}

// logStarting logs the node's identity, before it contacts or waits for other nodes.
func (e *env) logStarting(id datadir.Identity) {
	c := e.flags
	attrs := []slog.Attr{
		slog.String("version", config.Version), slog.String("commit", config.Commit()),
		slog.String("name", c.Name), slog.String("id", fmt.Sprintf("%x", id.NodeID)), slog.String("data_dir", c.DataDir),
	}
	if len(id.Nodes) > 1 {
		attrs = append(attrs, slog.Int("nodes", len(id.Nodes)), slog.String("peers_on", c.ListenPeerURLs.String()))
	}
	e.log.LogAttrs(context.Background(), slog.LevelInfo, "starting", attrs...)
}

// logServing logs the addresses on which clients are served.
func (n *Node) logServing() {
	var at []string
	for _, a := range n.Addrs() {
		at = append(at, a.String())
	}
	n.log.Info("serving clients", slog.Any("addresses", at), slog.String("id", fmt.Sprintf("%x", n.cluster.MemberID())),
		slog.String("cluster", fmt.Sprintf("%x", n.cluster.ClusterID())), slog.Int("shard_count", len(n.replicas.Serving())))
}

package api

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/api/apierr"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/keyspace"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/router"
)

// checkedNode is what the health checks examine: a running node or a starting one.
type checkedNode interface {
	ReadAsServer(ctx context.Context, q router.Query) (*pb.RangeResponse, error)
	ReadOwn(ctx context.Context) error
	OwnKey() []byte
	AwaitCaughtUp(ctx context.Context) error
	LeaseOutOfSpace(id int64) bool
	Leader() uint64
	Alarms() []*pb.AlarmMember
	IsLearner() bool
}

// runningNode is the checkedNode of a Server.
type runningNode struct {
	*keyspace.Keyspace
	Router
	Cluster
	Node
}

// healthChecks serves /health, /livez and /readyz.
type healthChecks struct {
	node    checkedNode
	timeout time.Duration
	log     *slog.Logger

	success, failure prometheus.Counter
	last             *prometheus.GaugeVec
	total            *prometheus.CounterVec
}

// healthCheck is one named check. Its error says what is wrong.
type healthCheck struct {
	name string
	run  func(context.Context) error
}

// healthResponse is the body of /health.
type healthResponse struct {
	Health string `json:"health"`
	Reason string `json:"reason"`
}

func newHealthChecks(node checkedNode, c *Config) (*healthChecks, error) {
	name := func(n, help string) prometheus.Opts {
		return prometheus.Opts{Namespace: "etcd", Subsystem: "server", Name: n, Help: help}
	}
	h := &healthChecks{
		node:    node,
		timeout: c.RequestTimeout,
		log:     c.Log,
		success: prometheus.NewCounter(prometheus.CounterOpts(
			name("health_success", "Successful checks at /health."))),
		failure: prometheus.NewCounter(prometheus.CounterOpts(
			name("health_failures", "Failed checks at /health."))),
		last: prometheus.NewGaugeVec(prometheus.GaugeOpts(
			name("healthcheck", "Latest result of each check at /livez and /readyz.")), []string{"type", "name"}),
		total: prometheus.NewCounterVec(prometheus.CounterOpts(
			name("healthchecks_total", "Checks at /livez and /readyz, by result.")),
			[]string{"type", "name", "status"}),
	}
	for _, m := range []prometheus.Collector{h.success, h.failure, h.last, h.total} {
		if err := c.Metrics.Register(m); err != nil {
			return nil, fmt.Errorf("register health metrics: %w", err)
		}
	}
	return h, nil
}

// install adds the endpoints to routes.
func (h *healthChecks) install(routes routeTable) {
	routes["/health"] = onlyGet(h.serveHealth)
	h.installGroup(routes, "livez", []healthCheck{{"serializable_read", h.checkAlive}})
	h.installGroup(routes, "readyz", []healthCheck{
		{"data_corruption", h.checkCorruption},
		{"serializable_read", h.readLocal},
		{"linearizable_read", h.checkCurrent},
		{"non_learner", h.checkLearner},
	})
}

// checkCurrent fails unless this node serves a linearizable read and its replicas have caught up since its start.
// Otherwise a rolling restart would go on to the next node while this one cannot yet complete a quorum.
func (h *healthChecks) checkCurrent(ctx context.Context) error {
	if err := h.readLinearizable(ctx); err != nil {
		return err
	}
	return h.node.AwaitCaughtUp(ctx)
}

// checkLearner fails if this node is a learner.
func (h *healthChecks) checkLearner(context.Context) error {
	if h.node.IsLearner() {
		return errLearner
	}
	return nil
}

// errLearner has etcd's text.
var errLearner = errors.New("node is a learner")

// serveHealth serves /health. The parameter exclude ignores an alarm, and serializable=true checks only this node.
func (h *healthChecks) serveHealth(w http.ResponseWriter, r *http.Request) {
	query := r.URL.Query()
	response := healthResponse{Health: "true"}
	if reason := h.fault(r.Context(), query["exclude"], query.Get("serializable") == "true"); reason != "" {
		response = healthResponse{Health: "false", Reason: reason}
	}
	body, err := json.Marshal(response)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	if response.Health != "true" {
		h.failure.Inc()
		h.log.LogAttrs(r.Context(), slog.LevelWarn, "a health check failed",
			slog.String("path", r.URL.Path), slog.String("reason", response.Reason))
		http.Error(w, string(body), http.StatusServiceUnavailable)
		return
	}
	h.success.Inc()
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	_, _ = w.Write(body) // the client may have disconnected
}

// fault returns the reason why this node is unhealthy, or "".
func (h *healthChecks) fault(ctx context.Context, excluded []string, serializable bool) string {
	for _, a := range h.node.Alarms() {
		if slices.Contains(excluded, a.GetAlarm().String()) {
			continue
		}
		if _, known := pb.AlarmType_name[int32(a.GetAlarm())]; !known {
			return "ALARM UNKNOWN"
		}
		return "ALARM " + a.GetAlarm().String()
	}
	// Monitors know rejected writes by the alarm's name.
	if name := pb.AlarmType_NOSPACE.String(); h.node.LeaseOutOfSpace(0) && !slices.Contains(excluded, name) {
		return "ALARM " + name
	}
	if !serializable && h.node.Leader() == 0 {
		return "RAFT NO LEADER"
	}
	ctx, cancel := context.WithTimeout(ctx, h.timeout)
	defer cancel()
	read := h.readLinearizable
	if serializable {
		read = h.checkAlive
	}
	if err := read(ctx); err != nil {
		return "RANGE ERROR:" + err.Error()
	}
	return ""
}

var errLoadingSnapshot = errors.New("a replica is loading a snapshot")

// checkAlive is readLocal for liveness probes. It passes while a snapshot loads, which a restart would only delay.
func (h *healthChecks) checkAlive(ctx context.Context) error {
	if err := h.readLocal(ctx); !errors.Is(err, errLoadingSnapshot) {
		return err
	}
	return nil
}

// readLocal reads this node's replicas without contacting another node.
func (h *healthChecks) readLocal(ctx context.Context) error {
	switch err := h.node.ReadOwn(ctx); {
	case errors.Is(err, mvcc.ErrReplaced):
		return errLoadingSnapshot
	case err != nil:
		return errors.New(apierr.Text(apierr.Status(err)))
	}
	return nil
}

// readLinearizable reads one key twice: first to test the oracle, and then to test that the key's shard has a quorum.
func (h *healthChecks) readLinearizable(ctx context.Context) error {
	req := &pb.RangeRequest{Key: h.node.OwnKey(), KeysOnly: true, Limit: 1}
	_, err := h.node.ReadAsServer(ctx, router.Query{Range: req})
	if err == nil {
		_, err = h.node.ReadAsServer(ctx, router.Query{Range: req, Consistency: router.InShard})
	}
	if err != nil {
		return errors.New(apierr.Text(apierr.Status(err)))
	}
	return nil
}

func (h *healthChecks) checkCorruption(context.Context) error {
	if keyspace.HasAlarm(h.node.Alarms(), pb.AlarmType_CORRUPT) {
		return fmt.Errorf("alarm activated: %s", pb.AlarmType_CORRUPT)
	}
	return nil
}

// installGroup adds a route for a group of checks, and one for each check.
func (h *healthChecks) installGroup(routes routeTable, group string, checks []healthCheck) {
	routes["/"+group] = onlyGet(func(w http.ResponseWriter, r *http.Request) {
		excluded := r.URL.Query()["exclude"]
		wanted := slices.DeleteFunc(slices.Clone(checks), func(c healthCheck) bool {
			return slices.Contains(excluded, c.name)
		})
		h.serveGroup(w, r, group, wanted)
	})
	for _, c := range checks {
		routes["/"+group+"/"+c.name] = onlyGet(func(w http.ResponseWriter, r *http.Request) {
			h.serveGroup(w, r, group, []healthCheck{c})
		})
	}
}

// serveGroup runs checks within one request timeout. The response lists the results if a check fails or the parameter
// verbose is set.
func (h *healthChecks) serveGroup(w http.ResponseWriter, r *http.Request, group string, checks []healthCheck) {
	ctx, cancel := context.WithTimeoutCause(r.Context(), h.timeout, raft.ErrTimeout)
	defer cancel()
	var report strings.Builder
	failed := false
	for _, c := range checks {
		if err := c.run(ctx); err != nil {
			failed = true
			h.count(group, c.name, 0, "error")
			fmt.Fprintf(&report, "[-]%s failed: %v\n", c.name, err)
			continue
		}
		h.count(group, c.name, 1, "success")
		fmt.Fprintf(&report, "[+]%s ok\n", c.name)
	}
	if failed {
		h.log.LogAttrs(r.Context(), slog.LevelWarn, "a health check failed",
			slog.String("path", r.URL.Path), slog.String("reason", report.String()))
		http.Error(w, report.String(), http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	if !r.URL.Query().Has("verbose") {
		report.Reset()
	}
	report.WriteString("ok\n")
	_, _ = w.Write([]byte(report.String())) // the client may have disconnected
}

func (h *healthChecks) count(group, name string, value float64, status string) {
	h.last.WithLabelValues(group, name).Set(value)
	h.total.WithLabelValues(group, name, status).Inc()
}

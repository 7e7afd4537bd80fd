package node

import (
	"context"
	"log/slog"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/lifetime"
	"github.com/latchkey-db/latchkey/node/config"
	"github.com/latchkey-db/latchkey/node/member"
	"github.com/latchkey-db/latchkey/node/metrics"
	"github.com/latchkey-db/latchkey/node/precondition"
	"github.com/latchkey-db/latchkey/node/startup"
	"github.com/latchkey-db/latchkey/placement/vitals"
)

// env is the environment that all parts of a node share. It is complete before the first step of a start, and holds none
// of the steps' results. Each attempt to start has its own.
type env struct {
	// options are read-only. flags, log and fatal replace their Config, Log and Fatal.
	options Options
	flags   *config.Config
	log     *slog.Logger
	// fatal marks a damaged directory before it ends the process. It is nil if Options.Fatal is.
	fatal func(error)
	// names is where log gets the names of the members.
	names *member.LogNames
	// startup decides how the node finds its cluster.
	startup *startup.Startup

	metrics *metrics.Metrics
	vitals  vitals.Monitor
	// preconditions are those of recovery.
	preconditions precondition.Monitor

	// life runs the background goroutines. Canceling it also ends a start.
	life     *lifetime.Lifetime
	shutdown shutdown
	// failed has room for the first failure; it is never closed.
	failed chan error
}

// newEnv returns the environment for one attempt to start. The caller must run its shutdown.
func newEnv(o Options) *env {
	names := new(member.LogNames)
	e := &env{
		options: o, flags: o.Config, log: names.Logger(o.Log), names: names,
		metrics: metrics.New(), life: lifetime.New(context.Background()), failed: make(chan error, 1),
	}
	e.fatal = e.markingFatal(o.Fatal)
	e.startup = startup.New(startup.Config{
		Flags: e.flags, FS: o.StateFS, RedirectPeers: o.RedirectPeers, Life: e.life, Fail: e.fail, Waiting: &e.metrics.Waiting, Log: e.log,
	})
	e.shutdown.add(stopBackground, func() {
		e.life.Cancel(ErrStopped)
		e.life.Stop()
	})
	return e
}

// auto reports whether the node has --initial-cluster-state=auto.
func (e *env) auto() bool { return e.flags.ClusterState == config.AutoCluster }

// requestTimeout is etcd's: five seconds and what two elections take.
func (e *env) requestTimeout() time.Duration { return 5*time.Second + 2*e.flags.ElectionTimeout }

// fail reports that the node can't go on.
func (e *env) fail(err error) {
	e.markDamage(err)
	select {
	case e.failed <- err:
	default: // one failure is enough
	}
	e.life.Cancel(err)
}

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/latchkey-db/latchkey/e2e/faults"
)

// running is the processes of a server.
type running struct {
	// store is the protocol that they speak, as bench names it.
	store     string
	endpoints []string
	nodes     []node
	close     func() error
	// lockAPI says that they serve the lock API, and flags are what bench needs to connect.
	lockAPI bool
	flags   []string
	// rootToken logs in as root. It is nil without auth.
	rootToken func(context.Context) (string, error)
	// traces is nil without tracing.
	traces *collector
}

// node is one process.
type node struct {
	name string
	pid  int
	// data is its data directory, or empty if that is unknown.
	data string
	// url is its client URL without TLS. It is empty for rivals and attached nodes.
	url string
	// syncs returns how often the node has made its log durable; nil if it does not tell.
	syncs func(context.Context) (float64, error)
}

// startTimeout bounds the start of all nodes of a server.
const startTimeout = time.Minute

// start starts a variant on empty directories in dir, and waits until it serves.
func (v variant) start(ctx context.Context, g group, dir string) (r running, err error) {
	if v.server.attached != nil {
		return *v.server.attached, nil
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return r, err
	}
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	if v.server.rival != nil {
		return v.server.rival.start(ctx, v.server.command, dir)
	}
	var traces *collector
	if g.settings.tracing {
		if traces, err = startCollector(); err != nil {
			return r, fmt.Errorf("start the trace collector: %w", err)
		}
		defer func() {
			if err != nil {
				traces.stop()
			}
		}()
	}
	command := append(v.command(), g.settings.serverFlags(traces)...)
	c, err := faults.New(faults.Options{Binary: command[0], Args: command[1:], Nodes: g.nodes, Dir: dir, PeerTLS: g.settings.tls, ClientTLS: g.settings.tls})
	if err != nil {
		return r, err
	}
	if err := c.Start(ctx); err != nil {
		return r, errors.Join(fmt.Errorf("start: %w", err), c.Close())
	}
	if err := layoutOf(command).await(ctx, c); err != nil {
		return r, errors.Join(err, c.Close())
	}
	if r, err = setUp(ctx, c, g.settings); err != nil {
		return r, errors.Join(fmt.Errorf("set up: %w", err), c.Close())
	}
	r.traces, r.close = traces, func() error {
		defer traces.stop()
		return c.Close()
	}
	for _, n := range c.Nodes {
		r.nodes = append(r.nodes, node{name: n.Name, pid: n.PID(), url: "http://" + n.Client, data: filepath.Join(dir, n.Name), syncs: func(ctx context.Context) (float64, error) {
			return patiently(func() (float64, error) { return n.Metric(ctx, "etcd_disk_wal_fsync_duration_seconds_count") })
		}})
	}
	return r, nil
}

// patiently asks a node that is busy more often than once.
func patiently(ask func() (float64, error)) (v float64, err error) {
	for range 10 {
		if v, err = ask(); !errors.Is(err, context.DeadlineExceeded) {
			break
		}
	}
	return v, err
}

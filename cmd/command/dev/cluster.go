package dev

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"time"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/base/timing"
)

const (
	// restartDelay is long enough for the other nodes to elect new leaders.
	restartDelay = 5 * time.Second
	// The cluster stops if a node fails maxFailures times in a row, each within startPeriod of its start.
	maxFailures = 3
	startPeriod = 30 * time.Second
)

// Config describes a cluster.
type Config struct {
	// Layout must be valid.
	Layout

	// Given reports whether the user has set the flag of a Layout field. A cluster that exists in Dir
	// keeps its layout, and rejects only the flags that contradict it.
	Given func(flag string) bool
	// Dir is the directory to keep, or "" for a temporary one.
	Dir string
	// Environ is the caller's environment.
	Environ []string
	// Out receives the summary and a line for each exit and restart.
	Out io.Writer
}

// cluster supervises the nodes. Only the goroutine of run changes them.
type cluster struct {
	dir     *directory
	program string
	out     io.Writer
	nodes   []*node
	// ready is set after the summary has been printed.
	ready bool

	// steps carries the results of background work to run. An error from a step stops the cluster.
	steps      chan func() error
	background sync.WaitGroup
}

// Run runs a cluster until ctx ends, a node keeps failing, or a write to Out fails.
func Run(ctx context.Context, c Config) error {
	program, err := os.Executable()
	if err != nil {
		return fmt.Errorf("find the program: %w", err)
	}
	dir, err := openDirectory(ctx, c)
	if err != nil {
		return err
	}
	cl := &cluster{dir: dir, program: program, out: c.Out, steps: make(chan func() error)}
	for i := range dir.layout.Nodes {
		cl.nodes = append(cl.nodes, &node{
			name: nodeName(i), endpoint: dir.layout.endpoint(i), logPath: filepath.Join(dir.path, nodeName(i)+".log"),
			args: append([]string{program, NodeCommand}, dir.layout.serverFlags(i, dir.path)...), environ: withoutSettings(c.Environ),
		})
	}
	if err = cl.run(ctx); ctx.Err() != nil {
		err = nil // an interrupt is the normal end
	}
	return errors.Join(err, dir.close())
}

// run returns after all processes have exited.
func (c *cluster) run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer c.background.Wait()
	defer cancel()
	if err := c.say("Starting a local cluster in %s", c.dir.path); err != nil {
		return err
	}
	for _, n := range c.nodes {
		if err := c.start(ctx, n); err != nil {
			return err
		}
	}
	c.background.Go(func() { c.post(ctx, c.awaitNodes(ctx)) })
	for {
		select {
		case <-ctx.Done():
			return nil
		case step := <-c.steps:
			if err := step(); err != nil {
				return err
			}
		}
	}
}

// awaitNodes waits until all nodes are ready, and returns the step that reports the result.
func (c *cluster) awaitNodes(ctx context.Context) func() error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	var shards []*latchkeyv1.Shard
	for _, n := range c.nodes {
		var err error
		if shards, err = awaitReady(ctx, n.endpoint); err != nil {
			return func() error {
				return fmt.Errorf("%s is not ready after %v: %w; its log ends with: %s", n.name, readyTimeout, err, n.logReason())
			}
		}
	}
	return func() error {
		c.ready = true
		return c.say("%s", c.summary(shards))
	}
}

// post passes a step to run, unless the cluster is stopping.
func (c *cluster) post(ctx context.Context, step func() error) {
	if ctx.Err() != nil {
		return
	}
	select {
	case c.steps <- step:
	case <-ctx.Done():
	}
}

func (c *cluster) start(ctx context.Context, n *node) error {
	if err := n.start(ctx); err != nil {
		return fmt.Errorf("start %s: %w", n.name, err)
	}
	c.background.Go(func() {
		_ = n.process.Wait() // ProcessState has the result
		c.post(ctx, func() error { return c.exited(ctx, n) })
	})
	return nil
}

// exited schedules the restart of a node, or gives up.
func (c *cluster) exited(ctx context.Context, n *node) error {
	n.failures++
	if !n.failed() || time.Since(n.started) > startPeriod {
		n.failures = 0
	}
	if n.failed() && !c.ready || n.failures == maxFailures {
		return fmt.Errorf("%s cannot start: %s", n.name, n.logReason())
	}
	c.background.Go(func() {
		timing.Sleep(ctx, restartDelay)
		c.post(ctx, func() error {
			if err := c.start(ctx, n); err != nil {
				return err
			}
			return c.say("%s restarted with PID %d.", n.name, n.process.Process.Pid)
		})
	})
	return c.say("%s exited (%s). It restarts in %v.", n.name, n.outcome(), restartDelay)
}

func (c *cluster) say(format string, args ...any) error {
	_, err := fmt.Fprintf(c.out, format+"\n", args...)
	return err
}

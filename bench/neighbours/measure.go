package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/latchkey-db/latchkey/bench/internal/rig"
	"github.com/latchkey-db/latchkey/e2e/faults"
)

const (
	// launcher starts a server with 2,048 files and the memory limits that Latchkey derives from a container's.
	launcher = "#!/bin/sh\nulimit -n 2048\nGOMEMLIMIT=%dMiB LATCHKEY_MEMORY_LIMIT_BYTES=%d exec '%s' \"$@\"\n"
	// fatalMiB is the memory at which a run is cut short, to protect the machine.
	fatalMiB = 3072
)

// server is a cluster to measure.
type server struct {
	name, binary string
	nodes        int
}

// measure starts a cluster and runs one neighbour beside the victim.
func (s server) measure(ctx context.Context, name string, o options) (result string, err error) {
	dir, err := os.MkdirTemp("", "latchkey-neighbours-")
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	layout := faults.Options{Binary: filepath.Join(dir, "launch"), Nodes: s.nodes, Dir: dir}
	script := fmt.Appendf(nil, launcher, o.memoryMiB*4/5, o.memoryMiB<<20, strings.ReplaceAll(s.binary, "'", `'\''`))
	if err := os.WriteFile(layout.Binary, script, 0o700); err != nil { //nolint:gosec // it must be executable
		return "", err
	}
	if s.name == "latchkey" && s.nodes > 1 {
		layout.Args = []string{"--initial-splits", faults.Splits(4)}
	}
	c, err := faults.New(layout)
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	ctx, cancel := context.WithTimeout(ctx, o.duration+3*time.Minute)
	defer cancel()
	if err := c.Start(ctx); err != nil {
		return "", err
	}
	if neighbours[name].auth {
		if err := enableAuth(ctx, c.Endpoints()); err != nil {
			return "", err
		}
	}
	return beside(ctx, c, name, o)
}

// beside runs the neighbour's process, which prints a line when it has loaded its data and another at its end.
func beside(ctx context.Context, c *faults.Cluster, name string, o options) (string, error) {
	self, err := os.Executable()
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	cmd := exec.CommandContext(ctx, self, "-endpoints", strings.Join(c.Endpoints(), ","), "-cases", name,
		"-for", o.duration.String(), "-percent", strconv.Itoa(o.percent))
	cmd.Stderr = os.Stderr
	start, err := cmd.StdinPipe()
	if err != nil {
		return "", err
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return "", err
	}
	if err := cmd.Start(); err != nil {
		return "", err
	}
	defer func() {
		cancel()
		_ = cmd.Wait() // it has reported, or was killed
	}()
	lines := bufio.NewScanner(out)
	if !lines.Scan() {
		return "", errors.New("the neighbour could not load its data")
	}
	v, err := startVictim(ctx, c.Endpoints(), o.sessions, neighbours[name].auth)
	if err != nil {
		return "", err
	}
	defer v.close()
	if err := start.Close(); err != nil {
		return "", err
	}
	ended := make(chan bool, 1)
	go func() { ended <- lines.Scan() }()
	_, before, err := usage(c)
	for err == nil {
		time.Sleep(100 * time.Millisecond)
		var peak float64
		var cpu time.Duration
		switch peak, cpu, err = usage(c); {
		case peak > fatalMiB:
			return fmt.Sprintf("stopped above %d MiB", fatalMiB), nil
		case err == nil && len(ended) > 0:
			if !<-ended {
				return "", errors.New("the neighbour failed")
			}
			return fmt.Sprintf("%s peak=%.0fMiB cpu=%v neighbour: %s", v.report(), peak, cpu-before, lines.Text()), nil
		}
	}
	return "", fmt.Errorf("a node has exited: %w", err)
}

// usage returns the highest peak memory of a node in MiB, and the CPU time of all nodes.
func usage(c *faults.Cluster) (peak float64, cpu time.Duration, _ error) {
	for _, n := range c.Nodes {
		memory, err := rig.PeakRSS(n.PID())
		if err != nil {
			return 0, 0, err
		}
		used, err := rig.CPU(n.PID())
		if err != nil {
			return 0, 0, err
		}
		peak, cpu = max(peak, memory), cpu+used
	}
	return peak, cpu, nil
}

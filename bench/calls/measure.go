package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/latchkey-db/latchkey/bench/internal/rig"
)

const (
	// maxCalls bounds the calls of a trial, and with them the leases, users and keys that it prepares.
	maxCalls      = 20_000
	trialTimeout  = 5 * time.Minute
	profileLength = 3 * time.Second
)

// measurement is a run of the command.
type measurement struct {
	options
	dir      string
	progress io.Writer
	results  results
	failures []error
}

// session starts a cluster of each variant, and measures the session's rows on them.
func (m *measurement) session(ctx context.Context, s session) (err error) {
	began := time.Now()
	dir, err := os.MkdirTemp(m.dir, "")
	if err != nil {
		return err
	}
	var clusters []*cluster
	defer func() {
		for _, c := range clusters {
			err = errors.Join(err, c.close())
		}
		err = errors.Join(err, os.RemoveAll(dir))
	}()
	for _, v := range m.variants() {
		shards := v.shards
		if s.fixture == manyShards && shards > 0 {
			if shards != slices.Max(m.shards) {
				continue
			}
			shards = byShards.small * s.factor
		}
		c, err := v.start(ctx, dir, m.nodes, shards)
		if err != nil {
			return fmt.Errorf("start %s: %w", v, err)
		}
		clusters = append(clusters, c)
	}
	for _, r := range s.rows {
		if ctx.Err() == nil {
			m.row(ctx, r, s.factor, clusters)
		}
	}
	_, err = fmt.Fprintf(m.progress, "%s x%d: %d rows in %.1f s\n", s.fixture, s.factor, len(s.rows), time.Since(began).Seconds())
	return err
}

// row measures one row at one size. All clusters get the same calls, so that their stores stay alike.
// A cluster on which a trial fails has no result.
func (m *measurement) row(ctx context.Context, r row, factor int, clusters []*cluster) {
	clusters = slices.DeleteFunc(slices.Clone(clusters), func(c *cluster) bool { return r.own && !c.latchkey })
	size := r.size(m.size, factor)
	// pass runs a trial on each cluster, and returns the mean time that one took. A negative round is a warm-up.
	pass := func(round, calls int) time.Duration {
		var took time.Duration
		order := slices.Clone(clusters)
		if round%2 != 0 {
			slices.Reverse(order)
		}
		for _, c := range order {
			t := &trial{cluster: c, shapes: shapes{m.seed}, calls: calls, size: size, large: r.once}
			t.perform(ctx, r)
			took += t.took / time.Duration(len(order))
			at := cell{r.name, factor, c.column}
			if t.err != nil {
				m.failures = append(m.failures, fmt.Errorf("%s at size %d on %s: %w", r.name, size, c.column, t.err))
				clusters = slices.DeleteFunc(clusters, func(other *cluster) bool { return other == c })
				delete(m.results, at)
			} else if round >= 0 {
				m.results.add(at, round, t.result)
			}
		}
		return took
	}
	calls := 1
	if !r.once {
		took := pass(-1, 1)
		if took < m.length { // the first call is often slow, so estimate again
			calls = callsWithin(m.length/4, 1, took)
			calls = callsWithin(m.length, calls, pass(-1, calls))
		}
	}
	for round := range m.rounds {
		pass(round, calls)
	}
	if m.profiles == "" {
		return
	}
	for _, c := range clusters {
		m.failures = append(m.failures, m.profile(ctx, r, c, calls, size))
	}
}

// callsWithin returns the number of calls that fit into length, given the time that some took.
func callsWithin(length time.Duration, calls int, took time.Duration) int {
	return min(max(int(length*time.Duration(calls)/max(took, 1)), 1), maxCalls)
}

// profile repeats a row, including its preparation, while the first node records a CPU profile.
func (m *measurement) profile(ctx context.Context, r row, c *cluster, calls, size int) error {
	file := filepath.Join(m.profiles, fmt.Sprintf("%s.%d.%s.pprof", r.name, size, c.column))
	done := make(chan error, 1)
	go func() { done <- rig.Profile(ctx, c.url, file, profileLength) }()
	var err error
	for err == nil && len(done) == 0 {
		t := &trial{cluster: c, shapes: shapes{m.seed}, calls: calls, size: size, large: r.once}
		t.perform(ctx, r)
		err = t.err
	}
	return errors.Join(err, <-done)
}

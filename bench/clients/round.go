package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/latchkey-db/latchkey/e2e/faults"
)

const (
	nodes = 3
	// startTimeout bounds the start of a cluster.
	startTimeout = time.Minute
	// prefixes is the number of name prefixes over which the load programs spread their locks.
	prefixes = 256
)

func prefix(i int) string { return fmt.Sprintf("/locks/%03d/", i) }

// measureRound adds a value to each row. It starts each kind of cluster at its first use.
func (o options) measureRound(ctx context.Context, round int, rows []*row) (err error) {
	clusters := make(map[int]*faults.Cluster)
	defer func() {
		for _, c := range clusters {
			err = errors.Join(err, c.Close())
		}
	}()
	measure := func(r *row, t trial) (sample, error) {
		if clusters[t.shards] == nil {
			c, err := o.start(ctx, t.shards)
			if err != nil {
				return sample{}, err
			}
			clusters[t.shards] = c
		}
		endpoints := clusters[t.shards].Endpoints()
		s, err := r.load(ctx, slices.Concat(endpoints[round%nodes:], endpoints[:round%nodes]), t.work, t.callers)
		if err != nil {
			return s, fmt.Errorf("measure %s with %+v: %w", r.title, t, err)
		}
		return s, nil
	}
	for _, r := range rows {
		reference, err := measure(r, r.reference)
		if err != nil {
			return err
		}
		measured, err := measure(r, r.trial)
		if err != nil {
			return err
		}
		r.record(measured, reference)
		fmt.Fprintf(os.Stderr, "round %d: %s with %d callers: %.0f/s against %.0f/s\n", round+1, r.title, r.trial.callers, measured.rate(), reference.rate())
	}
	return nil
}

// start starts a cluster of Latchkey, or of etcd if shards is 0.
func (o options) start(ctx context.Context, shards int) (*faults.Cluster, error) {
	dir, err := os.MkdirTemp(o.dir, "")
	if err != nil {
		return nil, err
	}
	settings := faults.Options{Binary: o.etcd, Nodes: nodes, Dir: dir}
	if shards > 0 {
		var splits []string
		for i := 1; i < shards; i++ {
			splits = append(splits, prefix(i*prefixes/shards))
		}
		settings.Binary, settings.Args = o.latchkey, []string{"--initial-splits", strings.Join(splits, ",")}
	}
	c, err := faults.New(settings)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	if err := c.Start(ctx); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

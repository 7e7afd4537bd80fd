package main

import (
	"context"
	"regexp"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/latchkey-db/latchkey/bench/internal/rig"
)

// series maps a metric's name with its labels, as /metrics prints them, to its sum over all nodes.
type series map[string]float64

// add adds the values on one node's /metrics page.
func (s series) add(page string) {
	for line := range strings.Lines(page) {
		i := strings.LastIndexByte(line, ' ')
		if v, err := strconv.ParseFloat(strings.TrimSpace(line[i+1:]), 64); err == nil && i > 0 && line[0] != '#' {
			s[line[:i]] += v
		}
	}
}

// by sums a metric by the values of a label. It includes only the series that contain filter, such as `path="single"`.
func (s series) by(name, label, filter string) map[string]float64 {
	sums, pattern := make(map[string]float64), regexp.MustCompile(`^`+name+`\{(?:.*,)?`+label+`="([^"]*)"`)
	for key, v := range s {
		if m := pattern.FindStringSubmatch(key); m != nil && strings.Contains(key, filter) {
			sums[m[1]] += v
		}
	}
	return sums
}

// scrape returns the metrics of the Latchkey nodes that this command has started. The auth token may be empty.
func (r running) scrape(ctx context.Context, token string) (series, error) {
	s := make(series)
	for _, n := range r.nodes {
		if n.url == "" || !r.lockAPI {
			continue
		}
		page, err := rig.GetAs(ctx, n.url+"/metrics", token)
		if err != nil {
			return nil, err
		}
		s.add(string(page))
	}
	return s, nil
}

// profile starts a CPU profile of each node in g, for the whole seconds of d, at least one. The files' paths begin with prefix.
func (r running) profile(ctx context.Context, g *errgroup.Group, prefix string, d time.Duration) {
	for _, n := range r.nodes {
		if n.url == "" {
			continue
		}
		g.Go(func() error { return rig.Profile(ctx, n.url, prefix+"."+n.name+".pprof", d) })
	}
}

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"regexp"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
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

// scrape returns the metrics of the Latchkey nodes that this command has started.
func (r running) scrape(ctx context.Context) (series, error) {
	s := make(series)
	for _, n := range r.nodes {
		if n.url == "" || !r.lockAPI {
			continue
		}
		page, err := n.get(ctx, "/metrics")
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
		g.Go(func() error {
			data, err := n.get(ctx, fmt.Sprintf("/debug/pprof/profile?seconds=%d", max(int(d.Seconds()), 1)))
			if err != nil {
				return err
			}
			return os.WriteFile(prefix+"."+n.name+".pprof", data, 0o644)
		})
	}
}

func (n node) get(ctx context.Context, path string) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, n.url+path, http.NoBody)
	if err != nil {
		return nil, err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	body, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("get %s of %s: %s", path, n.name, resp.Status)
	}
	return body, errors.Join(err, resp.Body.Close())
}

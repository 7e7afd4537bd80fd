package main

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/latchkey-db/latchkey/bench/internal/rig"
)

// server is one command to measure.
type server struct {
	name    string
	command []string
	// rival is set for a server that does not speak etcd's protocol.
	rival *rival
	// attached is set instead of command for nodes that already run.
	attached *running
}

// divisible reports whether the command has a place for splits.
func (s server) divisible() bool { return slices.Contains(s.command, "{}") }

// variant is a server with some number of shards, 0 where it has no choice.
type variant struct {
	server server
	shards int
}

func (v variant) name() string {
	if v.shards < 2 {
		return v.server.name
	}
	return fmt.Sprintf("%s, %d shards", v.server.name, v.shards)
}

// undivided returns the same server with one shard.
func (v variant) undivided() variant { return variant{server: v.server, shards: 1} }

// command returns the command with splits in their places.
func (v variant) command() []string {
	command := slices.Clone(v.server.command)
	for i, word := range command {
		if word == "{}" {
			command[i] = rig.Splits(v.shards)
		} else if n, err := strconv.Atoi(strings.Trim(word, "{}")); err == nil && word[0] == '{' {
			command[i] = rig.Splits(n)
		}
	}
	return command
}

// variants returns those of servers that a figure is measured with.
func (f figure) variants(servers []server) (all []variant) {
	return group{figures: []figure{f}}.variants(servers)
}

// variants returns those of servers that any figure of the group is measured with.
func (g group) variants(servers []server) (all []variant) {
	var shards []int
	for _, f := range g.figures {
		shards = append(shards, f.shards...)
	}
	slices.Sort(shards)
	shards = slices.Compact(shards)
	for _, s := range servers {
		candidates := []variant{{server: s}}
		if s.divisible() {
			candidates = nil
			for _, n := range shards {
				candidates = append(candidates, variant{server: s, shards: n})
			}
		}
		for _, v := range candidates {
			if slices.ContainsFunc(g.figures, func(f figure) bool { return f.measuredWith(v) }) {
				all = append(all, v)
			}
		}
	}
	return all
}

// measuredWith reports whether the figure is measured with a variant.
func (f figure) measuredWith(v variant) bool {
	if v.server.rival != nil {
		return f.locks()
	}
	if v.shards == 0 {
		return !f.apiOnly
	}
	return slices.Contains(f.shards, v.shards)
}

// buildServers builds what is measured unless something else is named.
func buildServers(ctx context.Context, dir string) ([]server, error) {
	etcd, err := rig.BuildEtcd(ctx, dir)
	if err != nil {
		return nil, err
	}
	latchkey, err := rig.BuildLatchkey(ctx, dir)
	if err != nil {
		return nil, err
	}
	return []server{
		{name: "etcd", command: []string{etcd}},
		{name: "latchkey", command: []string{latchkey, "--initial-splits", "{}"}},
	}, nil
}

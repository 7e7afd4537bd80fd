package dev

import (
	"fmt"
	"math"
	"path/filepath"
	"strconv"
	"strings"
)

const (
	maxNodes  = 9
	maxShards = 64
)

// Layout holds the settings that are fixed when a cluster is created.
type Layout struct {
	Nodes int `json:"nodes"`
	// Shards is the initial number of data shards.
	Shards int `json:"shards"`
	// Port is the first of two consecutive ports per node, for clients and for peers. 0 picks free ports.
	Port int `json:"port"`
}

// Validate names the first flag that is out of range.
func (l Layout) Validate() error {
	switch lastPort := math.MaxUint16 + 1 - 2*l.Nodes; {
	case l.Nodes < 1 || l.Nodes > maxNodes:
		return fmt.Errorf("--nodes must be between 1 and %d", maxNodes)
	case l.Shards < 1 || l.Shards > maxShards:
		return fmt.Errorf("--shards must be between 1 and %d", maxShards)
	case l.Port < 0 || l.Port > lastPort:
		return fmt.Errorf("--port must be between 0 and %d, because each node needs two ports", lastPort)
	}
	return nil
}

func nodeName(i int) string { return "n" + strconv.Itoa(i+1) }

func loopback(port int) string { return "127.0.0.1:" + strconv.Itoa(port) }

func (l Layout) endpoint(i int) string { return loopback(l.Port + 2*i) }

func (l Layout) peerURL(i int) string { return "http://" + loopback(l.Port+2*i+1) }

// splits divides the lower-case alphabet evenly. All keys with a leading slash sort before it, so
// with three or more shards, one split key divides those instead.
func (l Layout) splits() []string {
	const letters = "abcdefghijklmnopqrstuvwxyz"
	const n = len(letters)
	var keys []string
	parts := l.Shards
	if parts >= 3 {
		keys, parts = []string{"/m"}, parts-1
	}
	for i := 1; i < parts; i++ {
		at := i * n * n / parts
		key := string(letters[at/n])
		if parts > n {
			key += string(letters[at%n])
		}
		keys = append(keys, key)
	}
	return keys
}

// serverFlags returns the flags of node i, whose data directory is in dir.
func (l Layout) serverFlags(i int, dir string) []string {
	members := make([]string, l.Nodes)
	for j := range members {
		members[j] = nodeName(j) + "=" + l.peerURL(j)
	}
	return []string{
		"--name=" + nodeName(i), "--data-dir=" + filepath.Join(dir, nodeName(i)),
		"--listen-client-urls=http://" + l.endpoint(i), "--advertise-client-urls=http://" + l.endpoint(i),
		"--listen-peer-urls=" + l.peerURL(i), "--initial-advertise-peer-urls=" + l.peerURL(i),
		"--initial-cluster=" + strings.Join(members, ","), "--initial-splits=" + strings.Join(l.splits(), ","),
		"--log-shards=1", // the nodes share one disk
	}
}

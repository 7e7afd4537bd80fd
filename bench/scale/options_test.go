package main

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// parseLine parses a command line in which BIN stands for an executable.
func parseLine(t *testing.T, line string) (options, error) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "server")
	if err := os.WriteFile(path, nil, 0o755); err != nil {
		t.Fatal(err)
	}
	return parse(strings.Fields(strings.ReplaceAll(line, "BIN", path)), io.Discard)
}

func TestParseRows(t *testing.T) {
	for line, want := range map[string][]string{
		"": {
			"latchkey, 9 nodes, 3 shards: mutex client do do-services services",
			"latchkey, 9 nodes, 1 shard: mutex",
			"latchkey, 6 nodes, 2 shards: mutex",
			"etcd, 9 etcd nodes: mutex",
			"latchkey, 3 clusters of 3 nodes, 1 shard: mutex",
		},
		"-latency -latchkey BIN":      {"latchkey, 3 nodes, 1 shard: mutex client", "latchkey, 9 nodes, 3 shards: mutex client"},
		"-rows etcd,six -work client": {"latchkey, 6 nodes, 2 shards: client"},
		"-rows six,nine:9@old,etcd -work do,mutex -latchkey old=BIN,new=BIN": {
			"old, 6 nodes, 2 shards: do mutex",
			"new, 6 nodes, 2 shards: do mutex",
			"old, 9 nodes, 9 shards: do mutex",
			"etcd, 9 etcd nodes: mutex",
		},
	} {
		o, err := parseLine(t, line)
		var got []string
		for _, r := range o.rows {
			text := fmt.Sprintf("%s, %s:", r.binary.name, r.title())
			for _, w := range r.workloads {
				text += " " + w.name
			}
			got = append(got, text)
		}
		if diff := cmp.Diff(want, got); err != nil || diff != "" {
			t.Errorf("%q: %v (-want +got):\n%s", line, err, diff)
		}
	}
}

func TestParseRejects(t *testing.T) {
	for _, line := range []string{
		"nine", "-rounds 0", "-for 0s", "-warmup -1s", "-cap 0", "-cap 2", "-cap 0.01", "-period 2s", "-clients 0", "-latency -chart x",
		"-rows ten", "-rows nine,", "-rows nine:0", "-rows nine:x", "-rows nine:257", "-rows etcd:2", "-rows nine@old", "-rows nine@etcd",
		"-work put", "-rows etcd -work client", "-etcd BIN-missing",
		"-latchkey BIN-missing", "-latchkey BIN,BIN", "-latchkey a=BIN,a=BIN", "-latchkey etcd=BIN", "-latchkey a=", "-latchkey a/b=BIN",
	} {
		if _, err := parseLine(t, line); err == nil {
			t.Errorf("parsed %q", line)
		}
	}
}

func TestReferenceIsLatchkey(t *testing.T) {
	o, err := parseLine(t, "-rows six,etcd -latchkey new=BIN,old=BIN")
	var got []string
	for _, r := range o.rows {
		got = append(got, r.binary.name+" against "+r.reference.name)
	}
	if diff := cmp.Diff([]string{"new against new", "old against old", "etcd against new"}, got); err != nil || diff != "" {
		t.Errorf("%v (-want +got):\n%s", err, diff)
	}
}

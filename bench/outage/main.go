// Command outage measures how long writes are unavailable after a three-node cluster loses
// its leader. Clients write every 10 ms through all nodes and to all shards, and the command
// reports the longest gap between a client's acknowledged writes.
//
//	go run ./bench/outage -rounds 20 'etcd=/tmp/etcd' 'one=latchkey' '16=latchkey --initial-splits {16}'
//
// The leader is killed, paused, partitioned (which needs root) or stopped gracefully. With
// -ways holder, the holder of a lock with a 5 s lease disappears instead, and the command
// reports the time until the next waiter acquires it. With -ways none, it measures the gaps
// caused by load alone. With -ways start,restart, it measures the time until all nodes are healthy,
// at their first start and after all were killed.
//
// For each fault and server, the output has the median, the 90th percentile, the number of
// affected clients, and the ratio to the first server.
//
// Two further -ways leave every node running. They need root and the system tools in docs/design/testing.md:
//
//	cut-link   cuts the link between the system leader and a data shard's leader for 8 s. If no other node leads a shard,
//	           as in etcd, it cuts the link to a follower. The median and the percentile are those of the longest gap
//	slow-disk  adds 700 ms to each fsync of the leader, or with several shards of the system leader, for 13 s.
//	           The median and the percentile are those of the time until latency is normal
//
// For both, "normal" is the median time until every write, through any node, succeeds within 350 ms. "unrecovered" counts
// the rounds with a slow or failed write in the last two seconds. Their times are lower bounds; -observe prolongs the fault.
// In etcd, writes through the follower behind a cut link fail for as long as the cut lasts, while the other nodes serve.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/latchkey-db/latchkey/bench/internal/rig"
	"github.com/latchkey-db/latchkey/e2e/faults"
)

// options are the command line.
type options struct {
	rounds  int
	ways    []string
	servers []server
	// clients is how many write at a time.
	clients int
	// observe is how long a fault lasts, or 0 for its default.
	observe time.Duration
}

// server is one command to measure.
type server struct {
	name, binary string
	args         []string
	// shards is how many data shards the command gives it.
	shards int
}

func main() { rig.Main("outage", run) }

func parse(args []string, out io.Writer) (options, error) {
	var o options
	f := flag.NewFlagSet("outage", flag.ContinueOnError)
	f.SetOutput(out)
	f.IntVar(&o.rounds, "rounds", 20, "`number` of rounds")
	ways := f.String("ways", "kill,freeze,isolate,stop", "comma-separated `ways` to lose the leader; also cut-link, slow-disk, holder, start, restart or none")
	f.DurationVar(&o.observe, "observe", 0, "how long each fault lasts (default 4s; 8s for cut-link, 13s for slow-disk)")
	if err := f.Parse(args); err != nil {
		return o, err
	}
	o.ways = strings.Split(*ways, ",")
	for _, way := range o.ways {
		if _, ok := knownWays[way]; !ok {
			return o, fmt.Errorf("unknown way %q; -h lists the ways", way)
		}
	}
	for _, arg := range f.Args() {
		name, command, ok := strings.Cut(arg, "=")
		s := server{name: name, shards: 1}
		before, rest, splits := strings.Cut(command, "{")
		if splits {
			number, after, _ := strings.Cut(rest, "}")
			n, err := strconv.Atoi(number)
			if err != nil || n < 1 || n > 26 {
				return o, fmt.Errorf("%q: between the braces is a number of shards up to 26", arg)
			}
			s.shards, command = n, before+faults.Splits(n)+after
		}
		words := strings.Fields(command)
		if !ok || len(words) == 0 {
			return o, fmt.Errorf("%q is not name=command", arg)
		}
		s.binary, s.args = words[0], words[1:]
		o.servers = append(o.servers, s)
		o.clients = max(o.clients, s.shards)
	}
	if len(o.servers) == 0 || o.rounds < 1 {
		return o, errors.New("servers and rounds are needed; -h says how")
	}
	return o, nil
}

// outcome is what one round saw of one server and way.
type outcome struct {
	longest time.Duration
	hit     int
	// normal is the time until latency was normal again. It is a lower bound if unrecovered is set.
	normal      time.Duration
	unrecovered bool
}

func run(ctx context.Context, args []string, out io.Writer) (err error) {
	o, err := parse(args, out)
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "latchkey-outage-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	seen := make(map[string][]outcome)
	for round := range o.rounds {
		for _, way := range o.ways {
			for _, s := range o.servers {
				got, err := s.lose(ctx, way, filepath.Join(dir, s.name), o)
				if err != nil {
					return fmt.Errorf("%s of %s in round %d: %w", way, s.name, round+1, err)
				}
				seen[way+s.name] = append(seen[way+s.name], got)
			}
		}
	}
	_, err = io.WriteString(out, table(o, seen))
	return err
}

// table is a line for each way and server.
func table(o options, seen map[string][]outcome) string {
	var b strings.Builder
	for _, way := range o.ways {
		base := quantile(seen[way+o.servers[0].name], 0.5)
		for _, s := range o.servers {
			got := seen[way+s.name]
			hit := 0
			for _, g := range got {
				hit += g.hit
			}
			median := quantile(got, 0.5)
			fmt.Fprintf(&b, "%-9s %-10s median=%v p90=%v hit=%.1f of %d ratio=%.2f", way, s.name,
				median.Round(time.Millisecond), quantile(got, 0.9).Round(time.Millisecond),
				float64(hit)/float64(len(got)), o.clients, median.Seconds()/base.Seconds())
			if knownWays[way].partial {
				b.WriteString(recovery(got))
			}
			b.WriteByte('\n')
		}
	}
	return b.String()
}

// recovery formats the median time until latency was normal, and the number of rounds that ended earlier.
func recovery(got []outcome) string {
	var times []float64
	unrecovered := 0
	for _, g := range got {
		times = append(times, float64(g.normal))
		if g.unrecovered {
			unrecovered++
		}
	}
	return fmt.Sprintf(" normal=%v unrecovered=%d of %d", time.Duration(rig.Median(times)).Round(time.Millisecond), unrecovered, len(got))
}

func quantile(got []outcome, q float64) time.Duration {
	sorted := make([]time.Duration, 0, len(got))
	for _, g := range got {
		sorted = append(sorted, g.longest)
	}
	slices.Sort(sorted)
	return sorted[int(q*float64(len(sorted)-1))]
}

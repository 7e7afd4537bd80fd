package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/bench/internal/rig"
	"github.com/latchkey-db/latchkey/e2e/faults"
	"github.com/latchkey-db/latchkey/internal/base/timing"
)

// serverFlags raise the limits above the largest rows. The lowest bcrypt cost keeps the hash from hiding the rest of a call.
var serverFlags = []string{
	"--max-txn-ops", "10000", "--max-request-bytes", "8000000", "--quota-backend-bytes", "8000000000", "--bcrypt-cost", "4", "--enable-pprof",
}

// server is one command to measure.
type server struct {
	name    string
	command []string
}

// variant is a server with a number of shards, which is 0 if its command has no {}.
type variant struct {
	server server
	shards int
}

func (v variant) String() string {
	if v.shards == 0 {
		return v.server.name
	}
	return fmt.Sprintf("%s-%d", v.server.name, v.shards)
}

// variants returns the table's columns.
func (o options) variants() (all []variant) {
	for _, s := range o.servers {
		if !slices.Contains(s.command, "{}") {
			all = append(all, variant{server: s})
			continue
		}
		for _, n := range o.shards {
			all = append(all, variant{server: s, shards: n})
		}
	}
	return all
}

func buildServers(ctx context.Context, dir string) ([]server, error) {
	etcd, err := rig.BuildEtcd(ctx, dir)
	if err != nil {
		return nil, err
	}
	latchkey, err := rig.BuildLatchkey(ctx, dir)
	return []server{{"etcd", []string{etcd}}, {"latchkey", []string{latchkey, "--initial-splits", "{}"}}}, err
}

// cluster is a running variant. All calls go to its first node.
type cluster struct {
	column string
	nodes  *faults.Cluster
	url    string
	conn   *grpc.ClientConn
	// latchkey is set if the server has the lock API and the admin APIs.
	latchkey bool
	// prepared has the results of the steps that rows share. See shared.
	prepared map[string]any
	// serial counts the key numbers that trial.fresh has returned.
	serial int
}

func (v variant) start(ctx context.Context, dir string, nodes, shards int) (_ *cluster, err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if dir, err = os.MkdirTemp(dir, ""); err != nil {
		return nil, err
	}
	args := slices.Concat(serverFlags, v.server.command[1:])
	if i := slices.Index(args, "{}"); i >= 0 {
		args[i] = rig.Splits(shards)
	}
	c := &cluster{column: v.String(), prepared: map[string]any{}}
	if c.nodes, err = faults.New(faults.Options{Binary: v.server.command[0], Args: args, Nodes: nodes, Dir: dir}); err != nil {
		return nil, err
	}
	if err := c.nodes.Start(ctx); err != nil {
		return nil, errors.Join(err, c.nodes.Close())
	}
	address := c.nodes.Nodes[0].Client
	c.url = "http://" + address
	c.conn, err = grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32)))
	if err != nil {
		return nil, errors.Join(err, c.nodes.Close())
	}
	_, err = latchkeyv1.NewLocksClient(c.conn).RenewSession(ctx, &latchkeyv1.RenewSessionRequest{})
	c.latchkey = status.Code(err) != codes.Unimplemented
	return c, nil
}

func (c *cluster) close() error { return errors.Join(c.conn.Close(), c.nodes.Close()) }

// cpu returns the CPU time that all nodes have used.
func (c *cluster) cpu() (sum time.Duration, _ error) {
	for _, n := range c.nodes.Nodes {
		used, err := rig.CPU(n.PID())
		if err != nil {
			return 0, err
		}
		sum += used
	}
	return sum, nil
}

// settle waits until the nodes have used less than a tenth of a core each for a window, or for at most 20 s.
func (c *cluster) settle(ctx context.Context, window time.Duration) error {
	before, err := c.cpu()
	for began := time.Now(); err == nil && time.Since(began) < 20*time.Second; {
		if !timing.Sleep(ctx, window) {
			return ctx.Err()
		}
		var now time.Duration
		now, err = c.cpu()
		if now-before < window/10*time.Duration(len(c.nodes.Nodes)) {
			break
		}
		before = now
	}
	return err
}

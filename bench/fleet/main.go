// Command fleet measures how a fleet of separate services rides out trouble in a three-node cluster. Each service has
// its own connections, a session and one long hold. Together they start short lock cycles at a fixed rate.
//
//	go run ./bench/fleet -disturb pause-all,surge
//	go run ./bench/fleet -library mutex /tmp/etcd
//
// The arguments are the server's command; the default is a build of this module. The disturbances follow each other
// on one fleet, and each prints a line:
//
//	lost         long holds that ended, from the start of the disturbance to the end of -after
//	failed       lock cycles that returned an error
//	took         duration of the disturbance
//	least-lease  the least time that any lease had left; unknown for Mutex and Do
//	handshakes   TLS handshakes per service
//	logins       logins per service; with -library dial, the two requests of a repeated login count as one
//	recovery     time from the end of the disturbance to the first five seconds in a row with 80% of the rate
//	cycles/s     the rate in each second after the disturbance
//
// The line "idle" has the cores that all servers and the fleet use before the first cycle.
//
// By default, 4,000 services with 30 s sessions run 400 cycles per second. That takes about four minutes, and needs
// `ulimit -n` above 16,000. The disturbances are:
//
//	pause-one, pause-leader, pause-all  a follower, the leader or all nodes pause for 3 s
//	surge                               ten times the load for 3 s
//	kill-leader                         the leader is killed, and started 3 s later
//	restart                             each node restarts when the previous one has been healthy for -gap
//
// A line after recovery=never includes the earlier damage. -give-up 100 ends the run with an error once a disturbance has
// cost 100 locks.
//
// By default, a service passes a clientv3 client with a Password to client.New. With -library dial it calls client.Dial,
// and with -library do it also takes all its locks with Do.
// A real fleet is older than the TTL of its auth tokens. To measure that, give the server a token TTL below -warmup:
//
//	go run ./bench/fleet -library dial -tls -users 1 -warmup 20s -disturb restart -gap 20s /tmp/latchkey --auth-token-ttl 15
//
// All services run in one process, which shares the cores with the nodes. If the TLS handshakes of a restart saturate them,
// renewals wait among tens of thousands of runnable goroutines. Clients whose leases are about to end dial again, and services
// that lose their holds start over. Both add load, so the losses vary widely between runs. To provoke that on a fast machine,
// run the command under `taskset -c 0`.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/latchkey-db/latchkey/bench/internal/rig"
	"github.com/latchkey-db/latchkey/internal/base/timing"
)

type options struct {
	library                               string
	services, rate, users                 int
	ttl, idle, warmup, during, gap, after time.Duration
	giveUp                                int64
	tls, staticWindows                    bool
	disturbances, server                  []string
}

func main() { rig.Main("fleet", run) }

func parse(args []string, out io.Writer) (*options, error) {
	o := new(options)
	f := flag.NewFlagSet("fleet", flag.ContinueOnError)
	f.SetOutput(out)
	f.StringVar(&o.library, "library", "client", "dial for client.Dial with a session, do for its Do, client for client.New, or mutex for concurrency.Mutex")
	f.IntVar(&o.services, "services", 4000, "`number` of services")
	f.IntVar(&o.rate, "rate", 400, "lock cycles per second of the whole fleet")
	f.IntVar(&o.users, "users", 0, "enable auth, and spread the services over this `number` of users other than root")
	f.BoolVar(&o.tls, "tls", false, "use TLS for clients and peers")
	f.BoolVar(&o.staticWindows, "static-windows", false, "turn off the bandwidth pings of gRPC clients")
	f.DurationVar(&o.ttl, "ttl", 30*time.Second, "TTL of the sessions")
	f.DurationVar(&o.idle, "idle", 15*time.Second, "how long to measure the idle CPU; 0 skips that")
	f.DurationVar(&o.warmup, "warmup", 3*time.Second, "pause before the idle measurement, and before the first disturbance")
	f.DurationVar(&o.during, "during", 3*time.Second, "how long a pause or surge lasts, and a killed node stays down")
	f.DurationVar(&o.after, "after", 30*time.Second, "how long to observe after each disturbance; a loss can take a TTL to show")
	f.DurationVar(&o.gap, "gap", 0, "pause between two nodes of a rolling restart")
	f.Int64Var(&o.giveUp, "give-up", 0, "end the run once a disturbance has cost this `number` of holds; 0 never does")
	list := f.String("disturb", "pause-one,pause-all,surge,kill-leader,restart", "comma-separated `disturbances`; also pause-leader and none")
	if err := f.Parse(args); err != nil {
		return nil, err
	}
	o.server, o.disturbances = f.Args(), strings.FieldsFunc(*list, func(r rune) bool { return r == ',' })
	for _, name := range o.disturbances {
		if disturbances[name] == nil {
			return nil, fmt.Errorf("unknown disturbance %q; -h lists them", name)
		}
	}
	if libraries[o.library] == nil {
		return nil, fmt.Errorf("unknown library %q; use dial, client or mutex", o.library)
	}
	if o.staticWindows && o.library == "dial" {
		return nil, errors.New("-static-windows needs -library client or mutex")
	}
	if o.services < 1 || o.rate < 1 || o.after < time.Second {
		return nil, errors.New("-services and -rate must be positive, and -after at least 1s")
	}
	return o, nil
}

func run(ctx context.Context, args []string, out io.Writer) (err error) {
	o, err := parse(args, out)
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "latchkey-fleet-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	c, err := newCluster(ctx, o, dir)
	if err != nil {
		return err
	}
	f := &fleet{options: o, cluster: c}
	ctx, cancel := context.WithCancel(ctx)
	defer func() {
		cancel()
		if !f.collapsed.Load() { // a collapsed fleet takes minutes to close, so it ends with the process
			f.running.Wait() // first, or all clients would try to reconnect
		}
		err = errors.Join(err, c.Close())
	}()
	if err := c.start(ctx); err != nil {
		return err
	}
	report := func(name string, step func(context.Context) (string, error)) error {
		line, err := step(ctx)
		if err = errors.Join(err, ctx.Err()); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		_, err = fmt.Fprintf(out, "%-12s %s\n", name, line)
		return err
	}
	if err = report("start", f.start); err == nil && o.idle > 0 {
		err = report("idle", f.measureIdle)
	}
	if err != nil || len(o.disturbances) == 0 {
		return err
	}
	f.running.Go(func() { f.drive(ctx) })
	timing.Sleep(ctx, o.warmup)
	for _, name := range o.disturbances {
		if err := report(name, func(ctx context.Context) (string, error) { return f.measure(ctx, disturbances[name]) }); err != nil {
			return err
		}
		if f.collapsed.Load() {
			return fmt.Errorf("%s: gave up after %d lost holds; the counts are lower bounds", name, o.giveUp)
		}
	}
	return nil
}

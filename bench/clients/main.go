// Command clients measures the call that each client's manual teaches, against that language's usual lock on etcd.
//
//	go run ./bench/clients
//	go run ./bench/clients -only '^Python' -python clients/python/src
//	go run ./bench/clients -node DIR -java CLASSPATH -etcdctl etcdctl
//
// Each round starts new clusters of three nodes, and moves the clients to another first endpoint. In a row, one client repeats its
// call in a closed loop, directly after the reference has run with the same number of callers. The table has the medians of
// the rounds. Its ratio is the median of the rounds' ratios.
//
// The rows of Go always run. The others run only if their flag is set:
//
//	-python   the client's sources. The interpreter needs h11, and the reference needs python-etcd3
//	-node     a NODE_PATH with latchkey-client, and with etcd3 for the reference
//	-java     the client's class path. The reference is a plain acquire and release over HTTP, on Latchkey
//	-etcdctl  the reference for latchkey lock. A cycle runs "true" under a lock. A hand-off lasts from the end of
//	          the holder's command to the start of the waiter's
//
// The load programs take the arguments ENDPOINTS WORK CALLERS SECONDS, and print their cycles, seconds and CPU seconds.
// That of Go is this command, with the first argument "load".
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"time"

	"github.com/latchkey-db/latchkey/bench/internal/rig"
)

// options are the command line.
type options struct {
	latchkey, etcd, etcdctl string
	python, interpreter     string
	node, java              string
	rounds                  int
	length                  time.Duration
	only                    *regexp.Regexp
	// dir is the temporary directory of the run.
	dir string
}

func main() { rig.Main("clients", run) }

func parse(args []string, out io.Writer) (o options, err error) {
	f := flag.NewFlagSet("clients", flag.ContinueOnError)
	f.SetOutput(out)
	f.StringVar(&o.latchkey, "latchkey", "", "`path` of the server, which is built by default")
	f.StringVar(&o.etcd, "etcd", "", "`path` of etcd, which is built by default")
	f.StringVar(&o.etcdctl, "etcdctl", "", "`path` of etcdctl")
	f.StringVar(&o.python, "python", "", "`directory` of the Python client's sources")
	f.StringVar(&o.interpreter, "interpreter", "python3", "`path` of Python")
	f.StringVar(&o.node, "node", "", "search `path` of the Node.js modules")
	f.StringVar(&o.java, "java", "", "class `path` of the Java client")
	f.IntVar(&o.rounds, "rounds", 3, "`number` of rounds")
	f.DurationVar(&o.length, "for", 3*time.Second, "`duration` of a measurement")
	only := f.String("only", "", "regular `expression` for the titles of the rows to run")
	if err := f.Parse(args); err != nil {
		return o, err
	}
	if o.rounds < 1 || o.length < time.Second || f.NArg() > 0 {
		return o, errors.New("pass only flags, at least one round and at least one second")
	}
	o.only, err = regexp.Compile(*only)
	return o, err
}

func run(ctx context.Context, args []string, out io.Writer) (err error) {
	if len(args) > 0 && args[0] == "load" {
		return runLoad(ctx, args[1:], out)
	}
	o, err := parse(args, out)
	if err != nil {
		return err
	}
	if o.dir, err = os.MkdirTemp("", "latchkey-clients-"); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(o.dir)) }()
	if err := prepare(ctx, &o); err != nil {
		return err
	}
	rows := slices.DeleteFunc(o.rows(), func(r *row) bool { return !o.only.MatchString(r.title) })
	if len(rows) == 0 {
		return fmt.Errorf("no row matches %q; a language's rows also need its flag", o.only)
	}
	for round := range o.rounds {
		if err := o.measureRound(ctx, round, rows); err != nil {
			return err
		}
	}
	return printTable(out, rows)
}

// prepare builds the servers that have no flag, and writes the load programs.
func prepare(ctx context.Context, o *options) (err error) {
	if o.latchkey == "" {
		if o.latchkey, err = rig.BuildLatchkey(ctx, o.dir); err != nil {
			return err
		}
	}
	if o.etcd == "" {
		if o.etcd, err = rig.BuildEtcd(ctx, o.dir); err != nil {
			return err
		}
	}
	return os.CopyFS(o.dir, programs)
}

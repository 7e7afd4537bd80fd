// Command bench drives any etcd endpoint with one kind of work at a time and
// prints how many operations a second it did and how long they took:
//
//	go run ./bench -endpoints 127.0.0.1:2379 -work put -clients 64 -for 10s
//
// Kinds of work (-work):
//
//	put        each client writes keys of its own; with -among n every n-th time -over of them
//	           in a transaction instead, which is not counted
//	txn        each client writes -over keys in a transaction, each in another part of the keyspace
//	get        each client reads one of -keys keys, linearizably
//	mixed      each client reads or writes one of -keys keys, with equal probability
//	bulk       each client writes -batch keys of its own in a transaction
//	range      each client reads all of -keys keys in one range, or -limit of them, or
//	           with -past as they were before each was written anew
//	lock       each client locks and unlocks a lock of its own, with -every at a fixed rate;
//	           with -rates in an open loop at each of these total rates; with -scatter
//	           it chooses among 32 locks of its own, all over the keyspace
//	handoff    the clients take turns at -locks locks; an operation is one hand-off,
//	           its time from the call of Unlock to the return of the next holder's Lock
//	waiters    all clients but one wait for a lock; then it passes through them, once
//	held       the clients acquire -keys locks together, and keep them for a long time
//	list       each client lists -limit locks at a time, of all that are held
//	grant      each client grants leases
//	leases     the clients grant -keys leases together and attach a key to each, and end
//	keepalive  each client renews a lease of its own, with a stream for each renewal
//	renew      the same on one stream that stays open
//	sessions   each client keeps an idle session of package client, with a TTL of 10 s; an
//	           operation is a second that passes
//	resume     one connection creates a watch for each client at a past revision, one after
//	           the other as clientv3 does when it reconnects; an operation is all of them
//	fanout     one client writes a key that all the others watch; an operation is
//	           one event delivered, its time from the write to the delivery
//	events     the same with keys all over the keyspace, and watches of all of it
//	heartbeat  the clients update -keys keys of 470 bytes in turn by compare-and-swap, beside three
//	           watchers that ask for previous values and a compaction every 10 s
//
// `bench merge FILE...` combines the results of a load that several hosts ran with -share.
package main

import (
	"context"
	"crypto/tls"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/latchkey-db/latchkey/bench/internal/rig"
	"github.com/latchkey-db/latchkey/internal/base/etcdlog"
)

// options are the command line.
type options struct {
	fixedLoad

	endpoints []string
	store     string
	work      string
	clients   int
	conns     int
	keys      int
	valueSize int
	batch     int
	locks     int
	over      int
	among     int
	ttl       int
	limit     int64
	past      bool
	scatter   bool
	every     time.Duration
	duration  time.Duration
	warmup    time.Duration
	pids      []int
	user      string
	tls       *tls.Config
}

func main() { rig.Main("bench", run) }

func parse(args []string, out io.Writer) (options, error) {
	var o options
	f := flag.NewFlagSet("bench", flag.ContinueOnError)
	f.SetOutput(out)
	endpoints := f.String("endpoints", "127.0.0.1:2379", "comma-separated `addresses` of the servers")
	f.StringVar(&o.store, "store", stores[0], "`protocol` of the servers for locks: "+strings.Join(stores, ", "))
	f.StringVar(&o.work, "work", "put", "kind of `work`: "+strings.Join(workNames(), ", "))
	f.IntVar(&o.clients, "clients", 64, "`number` of clients that work side by side")
	f.IntVar(&o.conns, "conns", 8, "`number` of connections that they share")
	f.IntVar(&o.keys, "keys", 10_000, "`number` of keys to read, or of leases")
	f.IntVar(&o.valueSize, "value", 128, "size of a value in `bytes`")
	f.IntVar(&o.batch, "batch", 100, "`number` of keys in a transaction")
	f.IntVar(&o.locks, "locks", 1, "`number` of locks that the clients share")
	f.IntVar(&o.over, "over", 2, "`number` of equal parts of the keyspace over which a transaction's keys lie")
	f.IntVar(&o.among, "among", 0, "`number` of writes of a client of which one is a transaction, 0 for none")
	f.IntVar(&o.ttl, "ttl", ttl, "TTL of the sessions of -work lock, handoff and waiters, in `seconds`; -rates uses an hour")
	f.Int64Var(&o.limit, "limit", 0, "`number` of keys that a range asks for, 0 for all")
	f.BoolVar(&o.past, "past", false, "read at a past revision")
	f.BoolVar(&o.scatter, "scatter", false, "in -work lock, take each lock of a session in a random part of the keyspace; ignored if -store has no such sessions")
	f.DurationVar(&o.every, "every", 0, "`time` between watched writes, or between a client's lock cycles; 0 for no pause")
	f.DurationVar(&o.duration, "for", 10*time.Second, "how long to measure")
	f.DurationVar(&o.warmup, "warmup", time.Second, "how long to run before")
	f.Func("pid", "`process` of a local server whose CPU time -rates reports; may be repeated", func(text string) error {
		pid, err := strconv.Atoi(text)
		o.pids = append(o.pids, pid)
		return err
	})
	f.StringVar(&o.user, "user", "", "`name:password` for gRPC connections")
	var security tlsFlags
	security.register(f)
	o.register(f)
	if err := f.Parse(args); err != nil {
		return o, err
	}
	if f.NArg() > 0 {
		return o, fmt.Errorf("unexpected argument %q: run bench FLAGS, or bench merge FILE", f.Arg(0))
	}
	o.endpoints = strings.Split(*endpoints, ",")
	if _, ok := works[o.work]; !ok {
		return o, fmt.Errorf("unknown work %q", o.work)
	}
	with := worksWith[o.store]
	if !slices.Contains(stores, o.store) || with != nil && !slices.Contains(with, o.work) {
		return o, fmt.Errorf("no %s with %q", o.work, o.store)
	}
	if o.rates != nil && (o.work != "lock" || !slices.Contains([]string{"etcd", "http", "grpc", "client"}, o.store)) {
		return o, errors.New("-rates needs -work lock, and -store etcd, http, grpc or client")
	}
	if o.scatter && (o.work != "lock" || o.rates != nil) {
		return o, errors.New("-scatter needs -work lock, without -rates")
	}
	if min(o.clients, o.conns, o.keys, o.batch, o.locks, o.over, o.ttl) < 1 || min(o.valueSize, o.among) < 0 || o.limit < 0 || o.duration <= 0 {
		return o, errors.New("clients, conns, keys, batch, locks, over, ttl and for must be positive")
	}
	var err error
	if o.tls, err = security.load(); err != nil {
		return o, err
	}
	return o.ownShare()
}

// endpointsOf returns the servers that a connection uses. It stays with one, so that the
// load spreads evenly; where there are fewer clients than servers each call goes to the
// next server, so that no figure hangs on who leads.
func (o options) endpointsOf(conn int) []string {
	if o.clients < len(o.endpoints) {
		return o.endpoints
	}
	return o.endpoints[conn%len(o.endpoints):][:1]
}

// dial returns connections, all nil for protocols that have their own.
func (o options) dial() (conns []*clientv3.Client, hangUp func(), err error) {
	conns = make([]*clientv3.Client, o.conns)
	hangUp = func() {
		for _, c := range conns {
			if c != nil {
				_ = c.Close()
			}
		}
	}
	if slices.Contains(ofOthers, o.store) {
		return conns, hangUp, nil
	}
	config := clientv3.Config{TLS: o.tls, DialTimeout: 5 * time.Second, Logger: etcdlog.New(slog.New(slog.DiscardHandler))}
	config.Username, config.Password, _ = strings.Cut(o.user, ":")
	dialing, failed := errgroup.WithContext(context.Background())
	dialing.SetLimit(16) // each login takes round trips
	for i := 0; i < len(conns) && failed.Err() == nil; i++ {
		own := config
		own.Endpoints = o.endpointsOf(i)
		dialing.Go(func() (err error) {
			conns[i], err = clientv3.New(own)
			return err
		})
	}
	if err := dialing.Wait(); err != nil {
		return conns, hangUp, fmt.Errorf("dial: %w", err)
	}
	return conns, hangUp, nil
}

func run(ctx context.Context, args []string, out io.Writer) error {
	if len(args) > 0 && args[0] == "merge" {
		return merge(args[1:], out)
	}
	o, err := parse(args, out)
	if err != nil {
		return err
	}
	if err := awaitServer(ctx, o.endpoints); err != nil {
		return err
	}
	conns, hangUp, err := o.dial()
	defer hangUp()
	if err != nil {
		return err
	}
	if o.rates != nil {
		return fixedRates(ctx, o, conns, out)
	}
	do, err := works[o.work](ctx, o, conns)
	if err != nil {
		return err
	}
	return measure(ctx, o, do, out)
}

// each returns the work of running fn once for every client, side by side, until the
// first error.
func each(o options, conns []*clientv3.Client, fn func(ctx context.Context, i int, c *clientv3.Client, m *meter) error) work {
	return func(ctx context.Context, m *meter) error {
		ctx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		var wg sync.WaitGroup
		for i := range o.clients {
			wg.Go(func() {
				if err := fn(ctx, i, conns[i%len(conns)], m); err != nil && !ended(err) {
					cancel(err)
				}
			})
		}
		wg.Wait()
		if err := context.Cause(ctx); err != nil && !errors.Is(err, context.DeadlineExceeded) {
			return err
		}
		return nil
	}
}

// forEach returns what fn returns for every client. It is for what work needs beforehand.
func forEach[T any](ctx context.Context, o options, conns []*clientv3.Client, fn func(i int, c *clientv3.Client) (T, error)) ([]T, error) {
	all := make([]T, o.clients)
	err := each(o, conns, func(_ context.Context, i int, c *clientv3.Client, _ *meter) (err error) {
		all[i], err = fn(i, c)
		return err
	})(ctx, nil)
	return all, err
}

// ended reports whether an operation failed because the time was over. gRPC keeps
// time by a clock of its own, and may say so before the context does.
func ended(err error) bool {
	code := status.Code(err)
	return code == codes.DeadlineExceeded || code == codes.Canceled ||
		errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled)
}

// premature turns a timeout or cancellation before the end of the run into an error that ended does not match.
// Otherwise its client would stop unnoticed.
func premature(ctx context.Context, err error) error {
	deadline, limited := ctx.Deadline()
	if !ended(err) || ctx.Err() != nil || limited && time.Until(deadline) < time.Second {
		return err
	}
	return errors.New("a call ended before the run did: " + err.Error())
}

package main

import (
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"
)

// The metrics of a figure, in the order in which they are printed.
const (
	rate      = "operations/s"
	p50       = "p50, ms"
	p99       = "p99, ms"
	serverCPU = "server CPU, us/op"
	syncs     = "log fsyncs/op and node"
	clientCPU = "client CPU, us/op"
	memory    = "memory, MiB/node"
	ofEach    = "memory of each, KiB/node"
)

var metrics = []string{rate, p50, p99, serverCPU, syncs, clientCPU, memory, ofEach}

// group is figures that are measured one after the other on the same processes.
type group struct {
	title    string
	nodes    int
	figures  []figure
	settings settings
}

// metrics are those that are printed: the memory of each only where something is counted.
func (g group) metrics() []string {
	if slices.ContainsFunc(g.figures, func(f figure) bool { return f.counted }) {
		return metrics
	}
	return metrics[:len(metrics)-1]
}

// figure is one kind of work.
type figure struct {
	key, title string
	// work is the flags of bench. None leave the servers idle, and then an operation is a
	// second that passes.
	work []string
	// shards are the numbers of shards that it is measured with, where a server has a choice.
	shards []int
	// metric is the one that matters.
	metric string
	// counted says that the work ends when it is done, rather than after some time.
	counted bool
	// prepared says that what it counts is there before it is measured, so that the memory of each is
	// that which the servers have more by then.
	prepared bool
	// openLoop says that bench runs fixed rates, whose rounds are pooled. The figure must be the only one of its group.
	openLoop bool
	// api is the protocol for servers that have the lock API. The others, and all if it is empty, use concurrency.Mutex.
	api string
	// apiOnly leaves servers out that have no choice of shards, and so are not Latchkey.
	apiOnly bool
	// baseline is the key of a figure to compare with, on the same servers and in the same rounds.
	baseline string
	// checked makes the figure fail unless checkLoad passes. It must be the only one of its group.
	checked bool
	// lengthFactor multiplies the duration of the measurement, unless it is 0.
	lengthFactor int
}

// locks reports whether the work is of locks, as any store has them.
func (f figure) locks() bool {
	return f.api == "" && len(f.work) > 1 && (f.work[1] == "lock" || f.work[1] == "handoff")
}

// scatters reports whether the figure's sessions scatter their locks. That applies to lock cycles if any column has several
// shards: a session that repeats one lock would hide the cost of registering its lease on other shards.
func (f figure) scatters() bool {
	return len(f.work) > 1 && f.work[1] == "lock" && slices.Max(f.shards) > 1
}

// work returns the flags of bench for a kind of work.
func work(name string, clients int, flags ...string) []string {
	return append([]string{"-work", name, "-clients", strconv.Itoa(clients)}, flags...)
}

var (
	one     = []int{1}
	sixteen = []int{1, 16}
	each    = []int{1, 4, 16}
)

// figures is all that is measured.
var figures = append(summary(), []group{
	{title: "Three nodes, few clients", nodes: 3, figures: []figure{
		{key: "idle", title: "idle (an operation is a second)", shards: each, metric: serverCPU},
		{key: "put-1", title: "put, 1 client", work: work("put", 1), shards: each, metric: p50},
		{key: "put-8", title: "put, 8 clients", work: work("put", 8), shards: each, metric: p50},
		{key: "get-1", title: "get, 1 client", work: work("get", 1, "-keys", "1000"), shards: each, metric: p50},
		{key: "lock-1", title: "lock cycle, 1 client", work: work("lock", 1), shards: each, metric: p50},
		{key: "lock-8", title: "lock cycle, 8 clients", work: work("lock", 8), shards: each, metric: p50},
	}},
	{title: "Three nodes, hand-offs", nodes: 3, figures: []figure{
		{key: "handoff-64", title: "hand-off, 64 clients on 8 locks", work: work("handoff", 64, "-locks", "8"), shards: sixteen, metric: rate},
		{key: "handoff-100", title: "hand-off, 100 clients on one lock", work: work("handoff", 100), shards: sixteen, metric: rate},
	}},
	{title: "Three nodes, hand-offs by the lock API, of etcd by concurrency.Mutex", nodes: 3, figures: byAPI("", "")},
	{title: "Three nodes, lock cycles with lease_time_ms, 256 clients", nodes: 3, figures: []figure{
		{key: "cycle-mutex", title: "concurrency.Mutex", work: work("lock", 256), shards: sixteen, metric: rate},
		{key: "cycle-grpc", title: "lock API by gRPC", work: work("lock", 256), api: "grpc-lease", apiOnly: true, shards: sixteen, metric: rate, baseline: "cycle-mutex"},
		{key: "cycle-http", title: "lock API by HTTP", work: work("lock", 256), api: "http-lease", apiOnly: true, shards: sixteen, metric: rate, baseline: "cycle-mutex"},
	}},
	{title: "Three nodes, lock cycles by package client; etcd uses concurrency.Mutex", nodes: 3, figures: []figure{
		{key: "stream-1", title: "lock cycle, 1 goroutine", work: work("lock", 1), api: "client", shards: one, metric: p50},
		{key: "stream-2048", title: "lock cycle, 2,048 goroutines on 4 connections", work: work("lock", 2048, "-conns", "4"), api: "client", shards: sixteen, metric: rate},
	}},
	{title: "Three nodes with auth and TLS, package client; etcd uses concurrency.Mutex", nodes: 3, settings: settings{tls: true, user: true}, figures: []figure{
		{key: "stream-secure", title: "lock cycle with auth and TLS, 2,048 goroutines", work: work("lock", 2048, "-conns", "4"), api: "client", shards: one, metric: rate, baseline: "stream-2048"},
	}},
	{title: "Three nodes, sustained load of package client; etcd uses concurrency.Mutex", nodes: 3, figures: []figure{
		{key: "sustained", title: "lock cycle, 2,048 goroutines on 4 connections", work: work("lock", 2048, "-conns", "4"), api: "client", shards: one, metric: rate},
	}},
	production("plain", "default settings", settings{}),
	production("all", "TLS, a user, a quota and 1% tracing", settings{tls: true, user: true, quota: true, tracing: true}),
	production("tls", "TLS", settings{tls: true}),
	production("user", "a user other than root", settings{user: true}),
	production("quota", "a tenant quota", settings{quota: true}),
	production("tracing", "1% tracing", settings{tracing: true}),
	openLoop("client"),
	openLoop("grpc"),
	{title: "Three nodes, many connections of package client; etcd uses concurrency.Mutex", nodes: 3, figures: []figure{
		{key: "stream-conns", title: "500 lock cycles/s on 4,000 connections", work: work("lock", 4000, "-conns", "4000", "-every", "8s"), api: "client", shards: one, metric: serverCPU},
	}},
	{title: "Three nodes, 512 clients", nodes: 3, figures: []figure{
		{key: "put-512", title: "put, 512 clients", work: work("put", 512), shards: each, metric: rate},
		{key: "lock-512", title: "lock cycle, 512 clients", work: work("lock", 512), shards: each, metric: rate},
		{key: "get-512", title: "get, 512 clients", work: work("get", 512), shards: each, metric: rate},
		{key: "grant-512", title: "grant, 512 clients", work: work("grant", 512), shards: sixteen, metric: rate},
		{key: "keepalive-512", title: "keepalive, a stream for each, 512 clients", work: work("keepalive", 512), shards: sixteen, metric: rate},
		{key: "renew-512", title: "keepalive on standing streams, 512 clients", work: work("renew", 512), shards: sixteen, metric: rate},
	}},
	{title: "Three nodes, the cost of 16 shards", nodes: 3, figures: []figure{
		{key: "shards-put-1", title: "put, 1 client", work: work("put", 1), shards: sixteen, metric: p50},
		{key: "shards-stream-1", title: "package client, 1 goroutine", work: work("lock", 1), api: "client", shards: sixteen, metric: p50},
		{key: "shards-put-8", title: "put, 8 clients", work: work("put", 8), shards: []int{16}, metric: rate},
		{key: "shards-lock-8", title: "Mutex, 8 clients", work: work("lock", 8), shards: []int{16}, metric: rate},
		{key: "shards-mixed-8", title: "gets and puts, 8 clients", work: work("mixed", 8, "-keys", "512"), shards: []int{16}, metric: rate},
		{key: "shards-put-512", title: "put, 512 clients", work: work("put", 512), shards: []int{16}, metric: rate},
		{key: "shards-lock-512", title: "Mutex, 512 clients", work: work("lock", 512), shards: []int{16}, metric: rate},
		{key: "shards-mixed-512", title: "gets and puts, 512 clients", work: work("mixed", 512, "-keys", "2048"), shards: []int{16}, metric: rate},
		{key: "shards-stream-2048", title: "package client, 2,048 goroutines", work: work("lock", 2048, "-conns", "4"), api: "client", apiOnly: true, shards: sixteen, metric: rate},
	}},
	{title: "Three nodes, transactions over shards", nodes: 3, figures: overShards()},
	{title: "Three nodes, watches", nodes: 3, figures: []figure{
		{key: "fanout-500", title: "event of a key to 500 watches", work: work("fanout", 500), shards: sixteen, metric: p99},
		{key: "events-20", title: "event to 20 watches over everything, 200 puts/s", work: work("events", 20, "-every", "5ms"), shards: []int{1, 4, 32}, metric: p50},
	}},
	{title: "Three nodes, Kubernetes' node heartbeats", nodes: 3, figures: []figure{
		{key: "heartbeat", title: "100,000 keys, 512 clients", work: work("heartbeat", 512, "-keys", "100000"), shards: []int{1, 4}, metric: rate},
	}},
	{title: "One node", nodes: 1, figures: []figure{
		{key: "alone-put-1", title: "put, 1 client", work: work("put", 1), shards: sixteen, metric: p50},
		{key: "alone-put-8", title: "put, 8 clients", work: work("put", 8), shards: sixteen, metric: p50},
		{key: "bulk", title: "transactions of 100 puts of 256 bytes, 64 clients", work: work("bulk", 64, "-value", "256"), shards: one, metric: rate},
	}},
	{title: "One node, hand-offs by the lock API, of etcd by concurrency.Mutex", nodes: 1, figures: byAPI("alone-", "one node, ")},
	{title: "One node, ranges, 1 client", nodes: 1, figures: ranges()},
	{title: "One node, 10,000 waiters on one lock", nodes: 1, figures: []figure{waiting("grpc"), waiting("http")}},
	{title: "One node, 100,000 held locks, of etcd by concurrency.Mutex", nodes: 1, figures: []figure{
		{key: "held", title: "100,000 locks taken by 512 clients", work: work("held", 512, "-keys", "100000"), api: "grpc", shards: one, metric: ofEach, counted: true},
		{key: "held-rest", title: "the same locks at rest", shards: one, metric: memory},
		{key: "list", title: "a page of 100 of them, of etcd 100 keys", work: work("list", 1, "-limit", "100"), api: "grpc", shards: one, metric: p50},
	}},
	{title: "One node, leases", nodes: 1, figures: []figure{
		{
			key: "leases", title: "100,000 leases with a key each, 512 clients", work: work("leases", 512, "-keys", "100000"), shards: one, metric: memory, counted: true,
		},
	}},
}...)

// production is the load of stream-2048 on four shards with some settings, compared with the same cluster without them.
func production(key, title string, s settings) group {
	f := figure{
		key: "production-" + key, title: "lock cycle with " + title, work: work("lock", 2048, "-conns", "4"), api: "client", apiOnly: true,
		shards: []int{4}, metric: rate, checked: true,
	}
	if s != (settings{}) {
		f.baseline = "production-plain"
	}
	return group{title: "Three nodes with " + title + ", 2,048 goroutines of package client", nodes: 3, settings: s, figures: []figure{f}}
}

// openLoop is the load of 4,000 separate services at fixed rates, by a protocol of the lock API.
func openLoop(api string) group {
	return group{title: "Three nodes, open loop on 4,000 connections, by " + api + "; etcd uses concurrency.Mutex", nodes: 3, figures: []figure{{
		key: "open-loop-" + api, title: "acquires at fixed rates", api: api, shards: one, metric: p99, openLoop: true,
		work: work("lock", 4000, "-conns", "4000"),
	}}}
}

// waiting is a lock that passes through 10,000 clients that wait for it, by a protocol of the lock API.
// Of etcd's mutex as many time out before they stand in the queue.
func waiting(api string) figure {
	return figure{
		key: "waiters-" + api, title: "10,000 waiters, by " + api, work: work("waiters", 10_001), api: api, apiOnly: true,
		shards: one, metric: ofEach, counted: true, prepared: true,
	}
}

// byAPI are hand-offs by each protocol of the lock API, with keys and titles that begin so.
func byAPI(prefix, where string) (all []figure) {
	for _, f := range []figure{
		{key: "handoff-64", title: "hand-off, 64 clients on 8 locks", work: work("handoff", 64, "-locks", "8")},
		{key: "handoff-100", title: "hand-off, 100 clients on one lock", work: work("handoff", 100)},
	} {
		for _, api := range []string{"grpc", "http", "client"} {
			all = append(all, figure{
				key: prefix + f.key + "-" + api, title: where + f.title + ", by " + api, work: f.work, api: api, shards: sixteen, metric: rate,
			})
		}
	}
	return all
}

// overShards are transactions of puts that lie on two and on four shards, beside single puts on the
// same servers, and these with such transactions among them. These come right behind the puts that they are compared
// with: the two differ by less than the machine does from one minute to the next.
func overShards() (all []figure) {
	shards := []int{1, 4}
	for _, clients := range []int{1, 64} {
		key := fmt.Sprintf("apart-put-%d", clients)
		all = append(all, figure{
			key: key, title: fmt.Sprintf("baseline put, %d clients", clients), work: work("put", clients), shards: shards, metric: p50,
		}, figure{
			key: fmt.Sprintf("apart-among-%d", clients), title: fmt.Sprintf("put with 5%% transactions over 2 shards among them, %d clients", clients),
			work: work("put", clients, "-among", "20"), shards: shards, metric: rate,
			baseline: key,
		})
		for _, over := range []int{2, 4} {
			all = append(all, figure{
				key: fmt.Sprintf("apart-%d-%d", over, clients), title: fmt.Sprintf("transaction over %d shards, %d clients", over, clients),
				work: work("txn", clients, "-over", strconv.Itoa(over)), shards: shards, metric: p50,
				baseline: key,
			})
		}
	}
	return all
}

// ranges are ranges of all keys that there are, and with a limit of some of 20,000.
func ranges() []figure {
	var all []figure
	for _, size := range []int{256, 1024} {
		for _, keys := range []int{400, 1000, 10_000} {
			all = append(all, figure{
				key: fmt.Sprintf("range-%d-%d", keys, size), title: fmt.Sprintf("range of %d keys of %d bytes", keys, size),
				work: work("range", 1, "-keys", strconv.Itoa(keys), "-value", strconv.Itoa(size)), shards: one, metric: p50,
			}, figure{
				key: fmt.Sprintf("limit-%d-%d", keys, size), title: fmt.Sprintf("range with limit %d of 20000 keys of %d bytes", keys, size),
				work:   work("range", 1, "-keys", "20000", "-limit", strconv.Itoa(keys), "-value", strconv.Itoa(size)),
				shards: one, metric: p50,
			})
		}
	}
	return append(all, figure{
		key: "past-500", title: "range of 500 keys of 256 bytes at a past revision",
		work: work("range", 1, "-keys", "500", "-value", "256", "-past"), shards: one, metric: p50,
	})
}

// adhoc is a group of any kinds of work.
func adhoc(works []string, nodes, clients int) group {
	g := group{title: fmt.Sprintf("%d nodes, %d clients", nodes, clients), nodes: nodes}
	for _, w := range works {
		f := figure{key: w, title: w, work: work(w, clients), shards: one, metric: rate}
		if w == "idle" {
			f.work, f.metric = nil, serverCPU
		}
		g.figures = append(g.figures, f)
	}
	return g
}

// withShards returns a copy of groups in which every figure has these numbers of shards.
func withShards(groups []group, shards []int) []group {
	groups = slices.Clone(groups)
	for i, g := range groups {
		groups[i].figures = slices.Clone(g.figures)
		for j := range g.figures {
			groups[i].figures[j].shards = shards
		}
	}
	return groups
}

// choose returns what is left of groups when only the figures are measured whose keys
// match one of some patterns, separated by commas. None match all.
func choose(groups []group, only string) (chosen []group, err error) {
	if only == "" {
		return groups, nil
	}
	var known []string
	matched := make(map[string]bool)
	patterns := strings.Split(only, ",")
	for _, g := range groups {
		var kept []figure
		for _, f := range g.figures {
			known = append(known, f.key)
			wanted := false
			for _, p := range patterns {
				ok, err := path.Match(p, f.key)
				if err != nil {
					return nil, fmt.Errorf("pattern %q: %w", p, err)
				}
				wanted = wanted || ok
				matched[p] = matched[p] || ok
			}
			if wanted {
				kept = append(kept, f)
			}
		}
		g.figures = kept
		if len(kept) > 0 {
			chosen = append(chosen, g)
		}
	}
	if i := slices.IndexFunc(patterns, func(p string) bool { return !matched[p] }); i >= 0 {
		return nil, fmt.Errorf("no figure is named %q; there are %s", patterns[i], strings.Join(known, ", "))
	}
	return chosen, nil
}

package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/e2e/faults"
)

// warmup lets the flushes of the initial data finish before the measurement.
const warmup = 3 * time.Second

func keyOf(i int) string { return fmt.Sprintf("data/%09d", i) }

// measure runs one split on a new cluster and describes it.
func measure(ctx context.Context, o options, keys int) (line string, err error) {
	dir, err := os.MkdirTemp("", "latchkey-split-")
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	c, err := faults.New(faults.Options{Binary: o.binary, Nodes: o.nodes, Dir: dir})
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	start, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if err := c.Start(start); err != nil {
		return "", err
	}
	clients, done, err := faults.DialEach(c)
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, done()) }()
	if err := fill(ctx, clients, keys, o.valueSize); err != nil {
		return "", fmt.Errorf("store keys: %w", err)
	}

	stop := startLoad(ctx, clients, o.clients)
	time.Sleep(warmup + o.steady)
	began := time.Now()
	_, err = faults.Split(ctx, clients[0], []byte(keyOf(keys/2)))
	ended := time.Now()
	time.Sleep(o.steady)
	all := stop()
	if err != nil {
		return "", fmt.Errorf("split: %w", err)
	}
	took, frozen, err := logged(filepath.Join(dir, c.Nodes[0].Name+".log"))
	if err != nil {
		return "", err
	}
	before, during, after := all.between(began.Add(-o.steady), began, false), all.between(began, ended, true), all.between(ended, ended.Add(o.steady), false)
	if len(before) == 0 || len(during) == 0 || len(after) == 0 {
		return "", errors.New("a phase had no lock request")
	}
	return fmt.Sprintf("keys=%d copy=%v copy/key=%v frozen=%v gap=%v/%v errors=%d requests=%d/%d/%d p99=%v/%v/%v ratio=%.2f",
		keys, rounded(took-frozen), (took-frozen)/time.Duration(keys), rounded(frozen), rounded(before.gap()), rounded(during.gap()), all.failed(),
		len(before), len(during), len(after), rounded(before.p99()), rounded(during.p99()), rounded(after.p99()),
		during.p99().Seconds()/before.p99().Seconds()), nil
}

func rounded(d time.Duration) time.Duration { return d.Round(100 * time.Microsecond) }

// fill stores keys with incompressible values.
func fill(ctx context.Context, clients []*clientv3.Client, keys, valueSize int) error {
	batch := max(1, min(128, (512<<10)/valueSize))
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(8)
	for first := 0; first < keys && ctx.Err() == nil; first += batch {
		g.Go(func() error {
			var puts []clientv3.Op
			value := make([]byte, valueSize)
			for i := first; i < min(first+batch, keys); i++ {
				_, _ = rand.Read(value) // never fails
				puts = append(puts, clientv3.OpPut(keyOf(i), string(value)))
			}
			_, err := clients[first/batch%len(clients)].Txn(ctx).Then(puts...).Commit()
			return err
		})
	}
	return g.Wait()
}

var reshardedRecord = regexp.MustCompile(`msg=resharded .* took=(\S+) pause=(\S+)`)

// logged returns the duration of the split and of its pause from a node's log.
func logged(path string) (took, frozen time.Duration, err error) {
	log, err := os.ReadFile(path)
	if err != nil {
		return 0, 0, err
	}
	m := reshardedRecord.FindStringSubmatch(string(log))
	if m == nil {
		return 0, 0, errors.New("the node did not log the split")
	}
	if took, err = time.ParseDuration(m[1]); err == nil {
		frozen, err = time.ParseDuration(m[2])
	}
	return took, frozen, err
}

// request is one acquire or release.
type request struct {
	began, ended time.Time
	failed       bool
}

// requests are sorted by their end.
type requests []request

// startLoad has each of n clients acquire and release a lock of its own. stop returns their requests.
func startLoad(ctx context.Context, clients []*clientv3.Client, n int) (stop func() requests) {
	running, cancel := context.WithCancel(ctx)
	each := make([]requests, n)
	var wg sync.WaitGroup
	for i := range n {
		locks := latchkeyv1.NewLocksClient(clients[i%len(clients)].ActiveConnection())
		name := fmt.Sprintf("%c/lock-%d", "az"[i%2], i) // on either side of the data
		wg.Go(func() {
			for running.Err() == nil {
				began := time.Now()
				resp, err := locks.Acquire(ctx, &latchkeyv1.AcquireRequest{LockKey: name, ClientId: name, LeaseTimeMs: 60_000})
				each[i] = append(each[i], request{began, time.Now(), err != nil || !resp.GetAcquired()})
				if !resp.GetAcquired() {
					continue
				}
				began = time.Now()
				_, err = locks.Release(ctx, &latchkeyv1.ReleaseRequest{LockKey: name, ClientId: name, FencingToken: resp.GetGrants()[0].GetFencingToken()})
				each[i] = append(each[i], request{began, time.Now(), err != nil})
			}
		})
	}
	return func() requests {
		cancel()
		wg.Wait()
		all := slices.Concat(each...)
		slices.SortFunc(all, func(a, b request) int { return a.ended.Compare(b.ended) })
		return all
	}
}

// between returns the requests within a period, or those that overlap it.
func (r requests) between(from, to time.Time, overlapping bool) requests {
	return slices.DeleteFunc(slices.Clone(r), func(q request) bool {
		if overlapping {
			return q.ended.Before(from) || q.began.After(to)
		}
		return q.began.Before(from) || q.ended.After(to)
	})
}

func (r requests) p99() time.Duration {
	latencies := make([]time.Duration, len(r))
	for i, q := range r {
		latencies[i] = q.ended.Sub(q.began)
	}
	slices.Sort(latencies)
	return latencies[(len(r)-1)*99/100]
}

// gap returns the longest time between two acknowledgments.
func (r requests) gap() (longest time.Duration) {
	var last time.Time
	for _, q := range r {
		if q.failed {
			continue
		}
		if !last.IsZero() {
			longest = max(longest, q.ended.Sub(last))
		}
		last = q.ended
	}
	return longest
}

func (r requests) failed() (n int) {
	for _, q := range r {
		if q.failed {
			n++
		}
	}
	return n
}

package faults

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/base/timing"
)

const (
	// mostShards bounds the shards that Reshards makes.
	mostShards = 8
	// reshardSpacing is the age that a shard must have before the server replaces it.
	reshardSpacing = 10 * time.Second
	// reshardPatience bounds one request, which a frozen node would never answer.
	reshardPatience = time.Minute
)

// Reshards splits and merges shards at random, one request after the other, through any node. Its split
// points are at, just after and inside the keys that exist, so they also divide lock queues.
type Reshards struct {
	// Committed and Aborted count the outcomes that a node reported. Refused counts the requests that did
	// not start, and Unknown those without a known outcome.
	Committed, Aborted, Refused, Unknown atomic.Int64

	report  *Report
	clients []*clientv3.Client
	rnd     *rand.Rand
	// seen is when each shard was first listed.
	seen map[uint64]time.Time
	// Aborts counts the aborted reshards by message. Read it after Run has returned.
	Aborts map[string]int
}

// NewReshards returns the workload. Each client is of another node.
func NewReshards(r *Report, seed uint64, clients []*clientv3.Client) *Reshards {
	return &Reshards{report: r, clients: clients, rnd: rand.New(rand.NewPCG(seed, 29)), seen: map[uint64]time.Time{}, Aborts: map[string]int{}}
}

// String returns the counts.
func (w *Reshards) String() string {
	return fmt.Sprintf("reshards: committed=%d aborted=%d refused=%d unknown=%d", w.Committed.Load(), w.Aborted.Load(), w.Refused.Load(), w.Unknown.Load())
}

// Run reshards until ctx ends.
func (w *Reshards) Run(ctx context.Context) {
	for ; ctx.Err() == nil; timing.Sleep(ctx, between(w.rnd, 50*time.Millisecond, 500*time.Millisecond)) {
		client := w.clients[w.rnd.IntN(len(w.clients))]
		if keys, merge := w.choose(ctx, client); len(keys) > 0 {
			w.reshard(ctx, client, keys, merge)
		}
	}
}

// ListShards returns the shards as a client's node knows them.
func ListShards(ctx context.Context, c *clientv3.Client) (*latchkeyv1.ListShardsResponse, error) {
	return latchkeyv1.NewPlacementClient(c.ActiveConnection()).ListShards(ctx, &latchkeyv1.ListShardsRequest{})
}

// Split adds split points and returns the shards afterwards.
func Split(ctx context.Context, c *clientv3.Client, keys ...[]byte) (*latchkeyv1.ListShardsResponse, error) {
	return resultOf(latchkeyv1.NewPlacementClient(c.ActiveConnection()).Split(ctx, &latchkeyv1.SplitRequest{Keys: keys}))
}

// Merge removes a split point and returns the shards afterwards.
func Merge(ctx context.Context, c *clientv3.Client, key []byte) (*latchkeyv1.ListShardsResponse, error) {
	return resultOf(latchkeyv1.NewPlacementClient(c.ActiveConnection()).Merge(ctx, &latchkeyv1.MergeRequest{Key: key}))
}

func resultOf(stream grpc.ServerStreamingClient[latchkeyv1.ReshardProgress], err error) (*latchkeyv1.ListShardsResponse, error) {
	for err == nil {
		var p *latchkeyv1.ReshardProgress
		if p, err = stream.Recv(); p.GetResult() != nil {
			return p.GetResult(), nil
		}
	}
	return nil, err
}

// choose returns the split points to add, or the one to remove. It returns none if the node does not respond.
func (w *Reshards) choose(ctx context.Context, c *clientv3.Client) (keys [][]byte, merge bool) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	list, err := ListShards(ctx, c)
	if err != nil {
		return nil, false
	}
	shards := list.GetShards()
	for _, s := range shards {
		if w.seen[s.GetId()].IsZero() {
			w.seen[s.GetId()] = time.Now()
		}
	}
	old := func(i int) bool { return time.Since(w.seen[shards[i].GetId()]) > reshardSpacing }
	merge = w.rnd.IntN(mostShards-1) < len(shards)-1
	// Prefer shards that need not wait, so that a run has many cutovers.
	at := 0
	for _, i := range w.rnd.Perm(len(shards)) {
		if merge && i == 0 {
			continue
		}
		at = i
		if old(i) && (!merge || old(i-1)) {
			break
		}
	}
	if merge {
		return [][]byte{shards[at].GetStart()}, true
	}
	return w.splitPoints(ctx, c, shards[at], 1+w.rnd.IntN(min(3, mostShards-len(shards)))), false
}

// splitPoints returns up to n distinct keys inside a shard.
func (w *Reshards) splitPoints(ctx context.Context, c *clientv3.Client, s *latchkeyv1.Shard, n int) (keys [][]byte) {
	inside := func(key []byte) bool {
		return bytes.Compare(key, s.GetStart()) > 0 && (len(s.GetEnd()) == 0 || bytes.Compare(key, s.GetEnd()) < 0) && len(key) <= 1024
	}
	for tries := 0; len(keys) < n && tries < 20; tries++ {
		key := []byte{byte('a' + w.rnd.IntN(26))}
		from := key
		if !inside(from) {
			from = append(slices.Clone(s.GetStart()), 0)
		}
		resp, err := c.Get(ctx, string(from), clientv3.WithFromKey(), clientv3.WithKeysOnly(), clientv3.WithLimit(16))
		if err != nil {
			break
		}
		if len(resp.Kvs) > 0 && tries < 10 {
			key = resp.Kvs[w.rnd.IntN(len(resp.Kvs))].Key
			switch w.rnd.IntN(4) {
			case 0:
				key = append(key, 0)
			case 1:
				key = key[:1+w.rnd.IntN(len(key))]
			}
		}
		if inside(key) && !bytes.Equal(key, []byte{0}) && !slices.ContainsFunc(keys, func(k []byte) bool { return bytes.Equal(k, key) }) {
			keys = append(keys, key)
		}
	}
	return keys
}

func (w *Reshards) reshard(ctx context.Context, c *clientv3.Client, keys [][]byte, merge bool) {
	ctx, cancel := context.WithTimeout(ctx, reshardPatience)
	defer cancel()
	var after *latchkeyv1.ListShardsResponse
	var err error
	if merge {
		after, err = Merge(ctx, c, keys[0])
	} else {
		after, err = Split(ctx, c, keys...)
	}
	switch status.Code(err) {
	case codes.OK:
		w.Committed.Add(1)
		for _, key := range keys {
			if merge == slices.ContainsFunc(after.GetShards(), func(s *latchkeyv1.Shard) bool { return bytes.Equal(s.GetStart(), key) }) {
				w.report.Violation("a reshard at %q (merge: %t) succeeded, but the shards are %s", key, merge, spansOf(after))
			}
		}
	case codes.Aborted:
		w.Aborted.Add(1)
		w.Aborts[status.Convert(err).Message()]++
	case codes.AlreadyExists, codes.NotFound, codes.FailedPrecondition, codes.ResourceExhausted:
		w.Refused.Add(1)
	case codes.InvalidArgument, codes.Internal, codes.Unimplemented:
		w.report.Violation("a reshard at %q (merge: %t) failed: %v", keys, merge, err)
	default:
		w.Unknown.Add(1)
	}
}

func spansOf(list *latchkeyv1.ListShardsResponse) string {
	var spans []string
	for _, s := range list.GetShards() {
		spans = append(spans, fmt.Sprintf("%d:%q", s.GetId(), s.GetStart()))
	}
	return strings.Join(spans, " ")
}

// Check waits until no reshard runs and all nodes list the same shards.
func (w *Reshards) Check(ctx context.Context) {
	var err error
	w.report.check(ctx, "the shard map", func(ctx context.Context) bool {
		err = w.settled(ctx)
		return err == nil
	})
	if err != nil {
		w.report.Violation("the shard map has not settled: %v", err)
	}
}

var errUnsettled = errors.New("the nodes disagree, or a reshard is running")

func (w *Reshards) settled(ctx context.Context) error {
	var first string
	for i, c := range w.clients {
		list, err := ListShards(ctx, c)
		if err != nil {
			return err
		}
		if i == 0 {
			first = spansOf(list)
		}
		if list.GetStale() || list.GetReshard() != nil || spansOf(list) != first {
			return fmt.Errorf("%w: the first node has %s, and %v has %v", errUnsettled, first, c.Endpoints(), list)
		}
	}
	return nil
}

// LogProgress logs the counts and each node's disk use at an interval, until ctx ends.
func (w *Reshards) LogProgress(ctx context.Context, nodes []*Node, interval time.Duration, log func(line string)) {
	began := time.Now()
	for timing.Sleep(ctx, interval); ctx.Err() == nil; timing.Sleep(ctx, interval) {
		var line strings.Builder
		fmt.Fprintf(&line, "%v %v; disk use in MiB:", time.Since(began).Round(time.Second), w)
		for _, n := range nodes {
			if size, err := n.Stored(); err == nil {
				fmt.Fprintf(&line, " %s=%.1f", n.Name, float64(size)/(1<<20))
			}
		}
		log(line.String())
	}
}

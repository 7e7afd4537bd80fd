package usage

import (
	"context"
	"errors"
	"fmt"
	"time"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/base/periodic"
	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/router/peercall"
	"github.com/latchkey-db/latchkey/router/reports"
	"github.com/latchkey-db/latchkey/system"
)

const (
	// reportNames is the capacity of a table that a scan or a report fills.
	reportNames = 1024
	// After scanSlice of work, a scan rests for restFactor times as long as it has worked.
	scanSlice  = 2 * time.Millisecond
	restFactor = 3
	// advanceInterval is how often new writes move into their buckets.
	advanceInterval = 15 * time.Second
)

var (
	errNoReplica = errors.New("the node does not serve the shard")
	errStopped   = errors.New("the node is stopping")
)

// Store is implemented by *mvcc.Store.
type Store interface {
	ScanSizes(span keys.Span, visit func(key []byte, size int64, live bool), pause func() error) error
}

// Shard is an active data shard.
type Shard struct {
	ID   uint64
	Keys keys.Span
	// Nodes have its replicas, in order of preference.
	Nodes []uint64
	// Report is the latest one of its leader.
	Report reports.Shard
}

// Config connects a Service to its cluster.
type Config struct {
	Self uint64
	// Nodes returns the names of the members by ID.
	Nodes  func() map[uint64]string
	Shards func() []Shard
	// Settings returns those of placement, with their defaults.
	Settings func() system.PlacementRecord
	// Replica returns the store from which this node serves a shard, or nil, and whether the replica knows a leader.
	Replica func(shard uint64) (store Store, led bool)
	// Mesh reaches the other nodes.
	Mesh peercall.Mesh
}

// Service measures one node, and combines the figures of all nodes.
type Service struct {
	// Writes must be told of each write that this node serves as a gateway.
	Writes *Recorder

	c Config
	// Each of these is a semaphore for one caller. Reports with a scan take reporting, and the others listing.
	scanning, reporting, listing chan struct{}
	stopped                      chan struct{}
}

// New returns a service. The caller must call Run.
func New(c Config) *Service {
	return &Service{
		c: c, Writes: newRecorder(time.Now()), stopped: make(chan struct{}),
		scanning: make(chan struct{}, 1), reporting: make(chan struct{}, 1), listing: make(chan struct{}, 1),
	}
}

// Run ages the recorded writes until ctx ends. After it has returned, no scan reads a store.
func (s *Service) Run(ctx context.Context) {
	periodic.Run(ctx, advanceInterval, func() { s.Writes.advance(time.Now()) })
	close(s.stopped)
	s.scanning <- struct{}{}
}

func (s *Service) acquire(ctx context.Context, semaphore chan<- struct{}) error {
	select {
	case semaphore <- struct{}{}:
		return nil
	case <-s.stopped:
		return errStopped
	case <-ctx.Done():
		return ctx.Err()
	}
}

// request asks a node for its writes if Window is set, and otherwise for a scan of Shard. The names in the response lack Prefix.
type request struct {
	Prefix []byte
	Window time.Duration
	Shard  uint64
}

// The response is statistics, which may be stale.
var usageMethod = peercall.Node.Declare(121, "Usage", peercall.AnyNode,
	(*peercall.Wire).JSON[request], (*peercall.Wire).Proto[*latchkeyv1.UsageReport])

// ServePeers serves the reports of other nodes.
func (s *Service) ServePeers(t *peercall.Table) { t.Serve(usageMethod, s.measure) }

func (s *Service) ask(ctx context.Context, node uint64, r request) (*latchkeyv1.UsageReport, error) {
	if node == s.c.Self {
		return s.measure(ctx, r)
	}
	return usageMethod.Call(ctx, s.c.Mesh, node, r)
}

func (s *Service) measure(ctx context.Context, r request) (*latchkeyv1.UsageReport, error) {
	if r.Window > 0 {
		return s.Writes.recent(time.Now(), r.Prefix, r.Window), nil
	}
	if err := s.acquire(ctx, s.scanning); err != nil {
		return nil, err
	}
	defer func() { <-s.scanning }()
	store, led := s.c.Replica(r.Shard)
	if store == nil {
		return nil, errNoReplica
	}
	live, history := newTable(reportNames), newTable(reportNames)
	err := store.ScanSizes(spanOf(r.Prefix), func(key []byte, size int64, current bool) {
		t := &history
		if current {
			t = &live
		}
		t.add(0, segment(key[len(r.Prefix):]), amount{1, size})
	}, s.pacer(ctx, r.Shard, store))
	if err != nil {
		return nil, err
	}
	part := &latchkeyv1.UsageReport{Live: live.under(0), History: history.under(0)}
	if !led {
		part.Warnings = []string{fmt.Sprintf("shard %d may be out of date: the scanned replica has no leader", r.Shard)}
	}
	return part, nil
}

// pacer returns the function that a scan calls after each step.
func (s *Service) pacer(ctx context.Context, shard uint64, store Store) func() error {
	resumed := time.Now()
	return func() error {
		if worked := time.Since(resumed); worked >= scanSlice {
			timing.Sleep(ctx, min(restFactor*worked, time.Second))
			resumed = time.Now()
		}
		if serving, _ := s.c.Replica(shard); serving != store {
			return errNoReplica // a move or a reshard erases the replica's data
		}
		select {
		case <-s.stopped:
			return errStopped
		default:
			return ctx.Err()
		}
	}
}

func spanOf(prefix []byte) keys.Span {
	if len(prefix) == 0 {
		return keys.Span{}
	}
	return keys.Span{Start: prefix, End: keys.PrefixEnd(prefix)}
}

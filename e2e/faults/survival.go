package faults

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/base/timing"
)

const (
	// survivalTTL lets a lease outlast a pause of five election timeouts: clientv3 renews after a third of it.
	survivalTTL = 10 * time.Second
	// survivalFault is the duration of a checked fault.
	survivalFault = 3 * survivalTTL
	// survivalLeases is high enough that the keepalives of a dead shard could occupy all of a stream's workers.
	survivalLeases = 600
	grantWorkers   = 30
)

// LeaseSurvival checks that shards with a quorum keep their leases during CutLink and ShardOutage. One
// clientv3 client renews leases of all shards over one stream. A lease is lost if the server expires it, or
// if the client gives it up after a TTL without a response. The zero value is ready for use.
type LeaseSurvival struct{ cuts, outages survivalCounts }

type survivalCounts struct {
	// skipped counts the faults that had no target.
	faults, skipped int
	// exempt counts the leases of shards without a quorum.
	kept, lost, exempt int
}

// String returns one line of counts per fault. Call it after the nemesis has returned.
func (s *LeaseSurvival) String() string {
	var lines []string
	for _, kind := range []string{CutLink, ShardOutage} {
		c := s.counts(kind)
		line := fmt.Sprintf("leases during %s: faults=%d skipped=%d kept=%d lost=%d exempt=%d", kind, c.faults, c.skipped, c.kept, c.lost, c.exempt)
		if c.kept+c.lost == 0 || kind == ShardOutage && c.exempt == 0 {
			line += " (NOT CHECKED)"
		}
		lines = append(lines, line)
	}
	return strings.Join(lines, "\n")
}

func (s *LeaseSurvival) counts(kind string) *survivalCounts {
	if kind == CutLink {
		return &s.cuts
	}
	return &s.outages
}

// renewedLease is a lease that clientv3 keeps alive.
type renewedLease struct {
	id clientv3.LeaseID
	// givenUp is set when the client closes the keepalive channel.
	givenUp atomic.Bool
	// served and expired are the result of a request at the end of the fault.
	served, expired bool
}

// during grants leases, calls begin to inject a fault, waits, and checks the leases. The caller ends the fault.
func (s *LeaseSurvival) during(ctx context.Context, n *Nemesis, kind string, begin func() error) (err error) {
	c, err := n.Cluster.dial(n.Cluster.Endpoints()...)
	if err != nil {
		return err
	}
	var readers sync.WaitGroup
	defer readers.Wait()
	defer func() { err = errors.Join(err, c.Close()) }()
	leases, err := grantRenewed(c, &readers)
	if err != nil {
		return fmt.Errorf("grant leases: %w", err)
	}
	counts := s.counts(kind)
	if err := begin(); err != nil {
		counts.skipped++
		return err
	}
	if kind == ShardOutage {
		n.Report.outages.Add(int64(survivalFault + attempt))
	}
	timing.Sleep(ctx, survivalFault)
	if ctx.Err() != nil {
		return nil // the run ended, and a shorter fault proves nothing
	}
	probe, cancel := context.WithTimeout(context.WithoutCancel(ctx), attempt)
	defer cancel()
	var wg sync.WaitGroup
	for _, l := range leases {
		wg.Go(func() { l.probe(probe, c) })
	}
	if kind == ShardOutage {
		n.checkSparedShards(probe, c)
	}
	wg.Wait()
	counts.add(n.Report, kind, leases)
	return nil
}

// grantRenewed returns leases that c renews until it is closed. Their random IDs spread them over all shards.
func grantRenewed(c *clientv3.Client, readers *sync.WaitGroup) ([]*renewedLease, error) {
	ctx, cancel := context.WithTimeout(c.Ctx(), healTimeout)
	defer cancel()
	leases, errs := make([]*renewedLease, survivalLeases), make([]error, grantWorkers)
	var wg sync.WaitGroup
	for w := range grantWorkers {
		wg.Go(func() {
			for i := w; i < len(leases) && errs[w] == nil; i += grantWorkers {
				leases[i] = &renewedLease{}
				errs[w] = change(ctx, func(try context.Context) error { return leases[i].start(try, c, readers) })
			}
		})
	}
	wg.Wait()
	return leases, cmp.Or(errs...)
}

var errNotRenewed = errors.New("the first keepalive failed")

// start grants the lease and waits for its first renewal.
func (l *renewedLease) start(ctx context.Context, c *clientv3.Client, readers *sync.WaitGroup) error {
	grant := &pb.LeaseGrantRequest{ID: 1 + rand.Int64N(math.MaxInt64), TTL: int64(survivalTTL / time.Second)}
	if _, err := pb.NewLeaseClient(c.ActiveConnection()).LeaseGrant(ctx, grant); err != nil {
		return err
	}
	l.id = clientv3.LeaseID(grant.GetID())
	renewals, err := c.KeepAlive(c.Ctx(), l.id)
	if err != nil {
		return err
	}
	if <-renewals == nil {
		return errNotRenewed
	}
	readers.Go(func() {
		for open := true; open; {
			_, open = <-renewals
		}
		l.givenUp.Store(true)
	})
	return nil
}

// probe asks for the lease outside the keepalive stream.
func (l *renewedLease) probe(ctx context.Context, c *clientv3.Client) {
	l.served = change(ctx, func(try context.Context) error {
		resp, err := c.TimeToLive(try, l.id)
		l.expired = err == nil && resp.TTL < 0
		return err
	}) == nil
}

// add counts the leases of one fault. The API does not tell which shard owns a lease, so during an outage a
// lease is exempt if its probe failed.
func (c *survivalCounts) add(r *Report, kind string, leases []*renewedLease) {
	var lost []clientv3.LeaseID
	kept := 0
	for _, l := range leases {
		switch {
		case !l.expired && !l.givenUp.Load():
			kept++
		case kind == ShardOutage && !l.served:
			c.exempt++
		default:
			lost = append(lost, l.id)
		}
	}
	c.faults, c.kept, c.lost = c.faults+1, c.kept+kept, c.lost+len(lost)
	if len(lost) > 0 {
		r.Violation("%s: %d of %d renewed leases on shards with a quorum were lost, such as %x", kind, len(lost), kept+len(lost), lost[0])
	}
}

// checkSparedShards reads from each shard that has a quorum. Otherwise a shard that stalls without cause
// would pass, because its leases would be exempt.
func (n *Nemesis) checkSparedShards(ctx context.Context, c *clientv3.Client) {
	list, err := awaitShards(ctx, c)
	if err != nil {
		n.Report.Violation("%s: cannot list the shards: %v", ShardOutage, err)
		return
	}
	var down []string
	for _, node := range n.Cluster.Nodes {
		if node.PID() == 0 {
			down = append(down, node.Name)
		}
	}
	var wg sync.WaitGroup
	for _, s := range list.GetShards() {
		key := unusedKey(s)
		if key == "" || !keepsQuorum(s, down) || slices.Contains(list.GetReshard().GetSources(), s.GetId()) {
			continue
		}
		wg.Go(func() {
			if err := change(ctx, func(try context.Context) error { _, err := c.Get(try, key); return err }); err != nil {
				n.Report.Violation("%s: shard %d has a quorum without %v, but a read of %s failed: %v", ShardOutage, s.GetId(), down, key, err)
			}
		})
	}
	wg.Wait()
}

// unusedKey returns a key of the shard that no workload locks, or "" if the shard is too narrow.
func unusedKey(s *latchkeyv1.Shard) string {
	for letter := 'a'; letter <= 'z'; letter++ {
		if key := string(letter) + "/unused"; key >= string(s.GetStart()) && (len(s.GetEnd()) == 0 || key < string(s.GetEnd())) {
			return key
		}
	}
	return ""
}

//go:build integration

package sim

import (
	"fmt"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/format/shardmap"
)

// Leases that end together, each with a key on another shard than its home, share the
// entries that end them, drop their keys, forget them and take the tombstones away. None ends
// early, all end soon, and meanwhile another lease is renewed and keys put without delay.
func TestManyLeasesEndTogether(t *testing.T) {
	bubble(t, func(c *cluster) {
		const other, ttl = 2001, 30
		count := unlessShort(2000, 400)
		const shared, late, delay = 100, time.Second, 100 * time.Millisecond
		t, p := c.tb, c.node(1)
		before := p.entries()
		abreast(t, count, func(id int64) error {
			if _, err := p.router.LeaseGrant(t.Context(), &pb.LeaseGrantRequest{ID: id, TTL: ttl}); err != nil {
				return err
			}
			home := c.homeOf(id) - shardmap.FirstDataShard
			return p.attach(t, fmt.Sprintf("%c/%d", 'a'+(home+1)%4, id), id)
		})
		if n := p.entries() - before; n > uint64(count)/5 {
			t.Errorf("%d leases were granted and attached in %d entries", count, n)
		}
		p.grant(t, other, 2)
		renewed := time.Now()
		abreast(t, count, func(id int64) error {
			_, err := p.router.LeaseRenew(t.Context(), id, nil)
			return err
		})
		end := time.Now().Add(ttl * time.Second)
		u := p.use(t, other, "b/used")
		time.Sleep(time.Until(renewed.Add(ttl*time.Second - time.Millisecond)))
		if n := p.leases(); n != count+1 {
			t.Errorf("%d leases are there before the time of any has passed", n)
		}
		before = p.entries() - u.putsSoFar()
		for p.leases() > 1 && time.Since(end) < time.Minute {
			time.Sleep(10 * time.Millisecond)
		}
		if took := time.Since(end); took > late {
			t.Errorf("the ends took %v", took)
		}
		if found, _ := p.read(t, "a", "e"); len(found) != 1 {
			t.Errorf("%d keys are left", len(found))
		}
		time.Sleep(20 * time.Second)
		if n := p.entries() - u.putsSoFar() - before; n > shared {
			t.Errorf("%d leases ended in %d entries", count, n)
		}
		u.end()
		if u.slowestPut > delay || u.slowestRenewal > delay {
			t.Errorf("a put took %v and a renewal %v meanwhile", u.slowestPut, u.slowestRenewal)
		}
	})
}

// entries returns how many entries the data shards have applied.
func (p *process) entries() (sum uint64) {
	for _, d := range p.shards() {
		sum += d.Replica().Applied()
	}
	return sum
}

// leases returns how many leases there are, ending or not.
func (p *process) leases() (sum int) {
	for _, d := range p.shards() {
		sum += len(d.Leases())
	}
	return sum
}

//go:build integration

package sim

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/lock"
)

// Six nodes with a replication factor of 3. Node 1 leads the lock's shard, and node 5 is the oracle.
func TestRoundTripsOfAnAcquire(t *testing.T) {
	const oneWay = 10 * time.Millisecond
	gateway(t, func(c *cluster, _ *process) {
		c.net.setFar(oneWay)
		for _, node := range []uint64{1, 2, 6} {
			locks := c.at(node).locks()
			session, err := locks.OpenSession(c.ctx, time.Hour, "a")
			if err != nil {
				c.tb.Fatal(err)
			}
			want := min(1+int(node), 3)
			for kind, r := range map[string]lock.Request{
				"own lease": {TTL: time.Hour, Wait: time.Hour},
				"session":   {Session: session.ID, Wait: time.Hour, SkipRenewal: true},
				"renewal":   {Session: session.ID, Wait: time.Hour},
			} {
				var trips []int
				for i := range 7 {
					time.Sleep(10 * oneWay)
					r.Name = fmt.Sprint("a", node, kind, i)
					began := time.Now()
					if _, err := locks.Acquire(c.ctx, &r); err != nil {
						c.tb.Fatal(err)
					}
					trips = append(trips, int((time.Since(began)+oneWay)/(2*oneWay)))
				}
				if slices.Sort(trips); trips[len(trips)/2] > want {
					c.tb.Errorf("node %d, %s: %v round trips, want %d", node, kind, trips, want)
				}
			}
			locks.Close()
		}
	})
}

package sim

import (
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/internal/raft"
)

// skipRevision allocates a revision that no command uses.
func (c *cluster) skipRevision() {
	c.tb.Helper()
	if _, err := c.node(1).cluster.Ask(c.ctx, 1, raft.Leading{ShardID: shardA, Confined: true}); err != nil {
		c.tb.Fatal(err)
	}
}

// closingLocally starts with a watcher of all keys on node 3, which has had one event and expects no gap.
func closingLocally(t *testing.T, fn func(c *cluster, w *watcher)) {
	t.Helper()
	resharding(t, func(c *cluster) {
		// A node's first transaction takes an extra revision.
		must(c.tb, c.node(1).txn(c.ctx, putBoth("old")))
		c.node(3).read(c.tb, "\x00", "\x00")
		w := c.watchAll(c.node(3))
		c.node(1).put(c.tb, "d/x", "first")
		w.heard(c.tb, 1)
		time.Sleep(2 * time.Second)
		fn(c, w)
	})
}

func TestLocalClosingSendsNoMessage(t *testing.T) {
	closingLocally(t, func(c *cluster, w *watcher) {
		var closings calls
		c.setInterfere(func(k call) interference {
			if k.name == "CloseRevision" || k.name == "CloseRevisions" {
				closings.next()
			}
			return interference{}
		})
		id := c.leaseAt(shardC)
		c.node(1).grant(c.tb, id, 2)
		c.node(1).hang(c.tb, id, "c/leased")
		for i, key := range []string{"a/x", "b/x", "b/y", "c/x", "d/x"} {
			c.node(2).put(c.tb, key, "v")
			w.heard(c.tb, i+3)
		}
		w.inOrder(c.tb, 8) // the last is the expiry
		if n := closings.made(); n > 0 {
			c.tb.Errorf("%d calls closed revisions", n)
		}
	})
}

// Node 3 lacks a change of shard B, and applies a later one of shard C.
func TestLocalClosingMissesNoEvent(t *testing.T) {
	for name, change := range map[string]func(c *cluster) (events int){
		"put": func(c *cluster) int {
			c.node(1).put(c.tb, "b/x", "new")
			return 1
		},
		"transaction": func(c *cluster) int {
			must(c.tb, c.node(1).txn(c.ctx, putBoth("new")))
			return 2
		},
		"split": func(c *cluster) int {
			c.splitB().commits()
			c.node(1).put(c.tb, "b/x", "new")
			return 1
		},
	} {
		t.Run(name, func(t *testing.T) {
			closingLocally(t, func(c *cluster, w *watcher) {
				catchUp := c.lag(shardB, 3)
				events := change(c)
				c.node(1).put(c.tb, "c/x", "later")
				time.Sleep(100 * time.Millisecond)
				catchUp()
				w.inOrder(c.tb, events+2)
			})
		})
	}
}

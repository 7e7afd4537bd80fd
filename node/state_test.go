package node

import (
	"fmt"
	"strings"
	"testing"
)

// Pebble charges its memtables to the cache. Blocks still have room after the memtables have reached their full size.
func TestBlockCacheOutlastsTheMemtables(t *testing.T) {
	c := newCluster(t, 1)
	c.start(c.machines...)
	for i := range 5 * stateMemtable >> 20 {
		c.put(fmt.Sprint("b", i), strings.Repeat("v", 1<<20))
	}
	db := c.machines[0].node.storage.db
	check(t, db.Flush())
	iter, err := db.NewIter(nil)
	check(t, err)
	defer iter.Close() // until then no compaction can delete the tables and evict their blocks
	for ok := iter.First(); ok; {
		ok = iter.Next()
	}
	if db.Metrics().BlockCache.Size == 0 {
		t.Error("no block is cached after a scan")
	}
}

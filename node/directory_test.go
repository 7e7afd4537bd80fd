package node

import "testing"

func TestLogShardsDefaultToOne(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1)
	c.start(c.machines...)
	if got := c.machines[0].node.storage.dir.Identity().LogShards; got != 1 {
		t.Errorf("a new directory has %d log shards, want 1", got)
	}
}

// Earlier releases created up to eight log shards by default.
func TestDirectoryKeepsItsLogShards(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, "--initial-splits=g,n,t")
	m, keys := c.machines[0], []string{"a", "h", "o", "u"}
	check(t, m.launch(nil, "--log-shards=8"))
	for _, key := range keys {
		c.put(key, "before")
	}
	c.stop(m)
	c.start(m)
	if got := m.node.storage.dir.Identity().LogShards; got != 8 {
		t.Errorf("the directory has %d log shards after a start without the flag, want 8", got)
	}
	for _, key := range keys {
		c.holds(key, "before")
		c.put(key, "after")
	}
}

//go:build integration

package node

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	raftvfs "github.com/lni/vfs"
)

// copyOf returns a machine at another address with a copy of a stopped machine's disks.
func (c *cluster) copyOf(m *machine) *machine {
	c.t.Helper()
	clone := c.machineFor(m.name)
	clone.flags = append(m.flags[:len(m.flags):len(m.flags)], "--listen-peer-urls", "http://"+clone.peers)
	_, err := vfs.Clone(m.state, clone.state, "/"+m.name, "/"+m.name)
	check(c.t, err)
	_, err = raftvfs.Clone(m.raft, clone.raft, "/"+m.name, "/"+m.name)
	check(c.t, err)
	c.t.Cleanup(func() { c.stop(clone) })
	return clone
}

func TestCopiedDirectoryIsRefused(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name string
		size int
		// updated says that the member's peer URL is the copy's, so that only the peers can find the original.
		updated bool
	}{{"three nodes", 3, false}, {"one node", 1, false}, {"peer URL updated", 3, true}} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, test.size)
			c.start(c.machines...)
			m := c.machines[test.size-1]
			c.stop(m)
			clone := c.copyOf(m)
			c.start(m)
			if test.updated {
				c.reaches(6)
				check(t, c.service().UpdateMember(t.Context(), m.idOf(), []string{"http://" + clone.peers}))
				clone.redirect = func(url string) string { // its state has the old URL
					if url == "http://"+m.peers {
						return "http://" + clone.peers
					}
					return url
				}
			}
			c.refuses([]*machine{clone}, "another process", "copy")
			c.put("k", "v")
			if len(m.node.Failed()) > 0 {
				t.Errorf("the original has failed: %v", <-m.node.Failed())
			}
		})
	}
}

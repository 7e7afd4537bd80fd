package node

import "github.com/latchkey-db/latchkey/internal/raft"

// Oracle returns the node's client of the revision oracle, so that a benchmark can load the oracle alone.
func (n *Node) Oracle() raft.Oracle { return n.cluster }

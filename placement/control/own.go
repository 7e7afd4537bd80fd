package control

import "github.com/latchkey-db/latchkey/internal/raft"

// OwnReplicas returns the data replicas that serve or are withdrawn.
func OwnReplicas(local Replicas) (own []*raft.Replica) {
	layout := local.Layout()
	for id, d := range local.Running() {
		if layout.Shards[id] != nil || layout.Withdrawn[id] {
			own = append(own, d.Replica())
		}
	}
	return own
}

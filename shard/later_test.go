package shard

import (
	"encoding/binary"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/raft"
)

// A command from a later version stops the replica. Skipping it would make replicas diverge.
func TestLaterCommandsStopTheReplica(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDataCluster(t, 1)
		defer c.close()
		nd, _ := c.leader(0)
		unknown := []byte{0x98, 0x06, 7} // field 99 of a message
		in := func(kind Kind, payload []byte) []byte {
			_, whole := authorized(&Precondition{}, kind, payload)
			return whole
		}
		for name, command := range map[string]raft.Command{
			"kind":         {Kind: 200},
			"put":          {Kind: raft.Kind(KindPut), Payload: append([]byte{0x0a, 1, 'k'}, unknown...)},
			"guarded put":  {Kind: raft.Kind(kindAuthorized), Payload: in(KindPut, unknown)},
			"guarded kind": {Kind: raft.Kind(kindAuthorized), Payload: in(200, nil)},
			"attached":     {Kind: raft.Kind(kindAttached), Payload: append(appendVerdicts(nil, nil), 200)},
			"grant":        {Kind: raft.Kind(KindLeaseGrant), Payload: unknown},
			"grants":       {Kind: raft.Kind(KindLeaseGrants), Payload: unknown},
			"revoke":       {Kind: raft.Kind(KindLeaseRevoke), Payload: unknown},
			"register":     {Kind: raft.Kind(kindLeaseRegister), Payload: []byte{2, 3, 4}},
			"fence":        {Kind: raft.Kind(kindAuthBarrier), Payload: []byte{authBarrierVersion + 1, 1, 0}},
			"shape":        {Kind: raft.Kind(kindFirstDescriptor), Payload: []byte{descriptorVersion + 1, 1, 0}},
			"order":        {Kind: raft.Kind(kindOrder), Payload: []byte{1}},
			"sweep":        {Kind: raft.Kind(kindAdoptCompaction), Payload: append(binary.AppendVarint(nil, 7), 1)},
		} {
			nd.data.replica.Between(func() {
				_, rejected, failed := nd.data.Apply(nd.db.NewBatch()).Command(command, true)
				if !errors.Is(failed, keys.ErrNewer) {
					t.Errorf("%s: rejected %v, failed %v", name, rejected, failed)
				}
			})
		}
	})
}

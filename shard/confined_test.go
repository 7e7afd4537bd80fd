package shard

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/base/revset"
	"github.com/latchkey-db/latchkey/internal/format/reshardcmd"
	"github.com/latchkey-db/latchkey/internal/raft"
)

type publishHook struct {
	OtherShards

	hook func(Published)
}

func (h publishHook) Published(p Published) { h.hook(p) }

// A lagging source applies a put at revision 5 and its Freeze at 6. Its successors have published 7 to 9.
func TestLocalClosingStopsAtAFreeze(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newDataCluster(t, 1)
		defer c.close()
		nd, _ := c.leader(0)
		d := nd.data
		d.descriptor.Store(&Descriptor{Owned: keys.NewSet(keys.Span{}), Ordered: true})
		var published revset.Set
		published.Add(time.Now(), revset.Interval{First: 7, Last: 9})
		var reported []revset.Interval
		d.Connect(publishHook{deadShards{}, func(p Published) {
			reported = p.Confined
			d.ResolveWithin(&published) // the store is at the Freeze's revision, but the stage is still idle
		}})
		d.replica.Between(func() {
			b := d.db.NewBatch()
			run := d.Apply(b)
			apply := func(kind Kind, rev int64, request proto.Message) error {
				payload, err := raft.EncodeRequest(request)
				_, rejected, failed := run.Command(raft.Command{Kind: raft.Kind(kind), Revision: rev, Payload: payload}, false)
				return errors.Join(err, rejected, failed)
			}
			err := errors.Join(apply(KindPut, 5, &pb.PutRequest{Key: []byte("k")}), apply(KindFreeze, 6, &reshardcmd.Step{Reshard: 1}))
			if err = errors.Join(err, run.Finish(), b.Commit(pebble.NoSync), b.Close()); err != nil {
				t.Error(err)
			}
			run.Publish()
		})
		d.ResolveWithin(&published)
		if rev := d.store.Resolved(); rev != 6 || !slices.Equal(reported, []revset.Interval{{First: 5, Last: 5}}) {
			t.Errorf("resolved %d and reported %v, want 6 and only 5", rev, reported)
		}
	})
}

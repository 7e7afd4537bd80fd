package lock

import (
	"context"
	"maps"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/internal/test/testenv"
	"github.com/latchkey-db/latchkey/mvcc"
	"github.com/latchkey-db/latchkey/router"
)

func TestModelWithCommands(t *testing.T) {
	checkModel(t, testenv.Sized(1, 2), func(m *memory) Keyspace { return commanded{m} })
}

// A command that is refused changes nothing, and no command leaves a key without its lease.
func FuzzCommand(f *testing.F) {
	holder := func() (*Standing, *lockcmd.Command) {
		e := &Standing{Key: "l/1", Own: true, TTL: 5, Delay: 5}
		c := e.grantCommand(keys.LeaseAt(2))
		e.mod = 2
		return e, c
	}
	e, _ := holder()
	try := (&Standing{Key: "l/7", Lease: modelSession}).putCommand()
	try.Check = &lockcmd.Check{Required: true, Capacity: 2, Room: 1}
	for _, c := range []*lockcmd.Command{try, e.putCommand(), e.deleteCommand(), e.grantCommand(keys.LeaseAt(4))} {
		payload, _ := raft.EncodeRequest(c)
		f.Add(payload)
	}
	f.Fuzz(func(t *testing.T, payload []byte) {
		c, m := &lockcmd.Command{}, shardState{newMemory(nil)}
		if raft.DecodeRequest(payload, c) != nil {
			return
		}
		_, create := holder()
		_, err := new(lockcmd.Applier).Apply(m, create, false)
		check(t, err)
		kvs, ttls := maps.Clone(m.kvs), maps.Clone(m.ttls)
		if r, err := new(lockcmd.Applier).Apply(m, c, true); (err != nil || r.Status != lockcmd.Applied) && (!maps.Equal(kvs, m.kvs) || !maps.Equal(ttls, m.ttls)) {
			t.Fatalf("%v was refused (%v, %v) and changed the state", c, r, err)
		}
		for key, kv := range m.kvs {
			if kv.Lease != 0 && m.ttls[kv.Lease] == 0 {
				t.Fatalf("%v left %q without its lease", c, key)
			}
		}
	})
}

// commanded is a memory that applies lock commands, with the code that shards use.
type commanded struct{ *memory }

func (m commanded) Write(ctx context.Context, b router.Batch) {
	c, ok := b.Writes[0].Request.(*lockcmd.Command)
	if !ok {
		m.memory.Write(ctx, b)
		return
	}
	b.Writes[0].Finish(scheduled(ctx, m.memory, "write "+string(c.Queue().Start), func() (*lockcmd.Result, error) {
		r, err := new(lockcmd.Applier).Apply(shardState(m), c, true)
		if err == nil {
			r.Header = m.header()
		}
		return &r, err
	}))
}

// Read serves a hint without the scheduler, as from a local replica.
func (m commanded) Read(ctx context.Context, q router.Query) (*pb.RangeResponse, error) {
	if q.Consistency == router.Hint {
		q.Consistency = router.Peek
	}
	return m.memory.Read(ctx, q)
}

// shardState is a memory as a lock command sees it.
type shardState struct{ *memory }

func (m shardState) Get(key []byte) *mvccpb.KeyValue { return m.kvs[string(key)] }

func (m shardState) EachLeasedChild(dir []byte, after, before int64, fn func(*mvccpb.KeyValue) bool) error {
	for _, kv := range m.scan(under(string(dir))).Kvs {
		if kv.CreateRevision > after && kv.CreateRevision < before && !fn(kv) {
			break
		}
	}
	return nil
}

func (m shardState) Write(ops []*pb.RequestOp) error {
	_, err := m.apply(ops)
	return err
}

func (m shardState) Lease(id int64) (lockcmd.LeaseInfo, bool) {
	info := lockcmd.LeaseInfo{TTL: m.ttls[id]}
	for _, kv := range m.kvs {
		if kv.Lease == id {
			info.Keys++
		}
	}
	return info, info.TTL != 0
}

func (m shardState) Attachable(id int64) error {
	if m.ttls[id] == 0 {
		return mvcc.ErrLeaseNotFound
	}
	return nil
}

func (m shardState) Grant(l *lockcmd.Lease) error {
	m.ttls[l.GetId()] = max(l.GetTtl(), 1)
	return nil
}

func (m shardState) Resize(l *lockcmd.Lease) error { return m.Grant(l) }

func (m shardState) Revoke(id int64) error {
	delete(m.ttls, id)
	return nil
}

func (m shardState) Receipt(id int64) int64 { return m.receipts[id] }

func (m shardState) SetReceipt(id, token int64) error {
	if m.receipts == nil {
		m.receipts = make(map[int64]int64)
	}
	m.receipts[id] = token
	return nil
}

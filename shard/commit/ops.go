package commit

import (
	"encoding/binary"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/mvcc"
)

// Ops are operations as they are written: their number, then each as its place, its length and etcd's message. Most who
// have some hand them on. None are nil.
type Ops []byte

// EncodeOps writes operations, without the fields that this version does not know.
func EncodeOps(list []mvcc.OrderedOp) Ops {
	if len(list) == 0 {
		return nil
	}
	b := binary.AppendUvarint(make([]byte, 0, usualLen), uint64(len(list)))
	for _, o := range list {
		message, err := raft.EncodeRequest(o.Op)
		if err != nil {
			panic(fmt.Sprintf("encode operation: %v", err)) //nolint:forbidigo // it was decoded
		}
		b = protowire.AppendBytes(binary.AppendUvarint(b, uint64(o.SubRevision)), message)
	}
	return b
}

// Len returns how many there are.
func (o Ops) Len() int {
	n, _ := binary.Uvarint(o)
	return int(n) //nolint:gosec // not above the length
}

// Decode reads them.
func (o Ops) Decode() (list []mvcc.OrderedOp, err error) {
	if o == nil {
		return nil, nil
	}
	r := reader{rest: o}
	r.eachOp(func(place uint32, message []byte) {
		op := new(pb.RequestOp)
		if err := proto.Unmarshal(message, op); err != nil {
			r.fail()
		}
		list = append(list, mvcc.OrderedOp{SubRevision: place, Op: op})
	})
	return list, r.end()
}

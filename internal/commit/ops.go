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
func EncodeOps(list []mvcc.Placed) Ops {
	if len(list) == 0 {
		return nil
	}
	b := binary.AppendUvarint(make([]byte, 0, usualLen), uint64(len(list)))
	for _, o := range list {
		var err error
		if b, err = appendOp(binary.AppendUvarint(b, uint64(o.Place)), o.Op); err != nil {
			panic(fmt.Sprintf("encode operation: %v", err)) //nolint:forbidigo // it was decoded
		}
	}
	return b
}

// Len returns how many there are.
func (o Ops) Len() int {
	n, _ := binary.Uvarint(o)
	return int(n) //nolint:gosec // not above the length
}

// Decode reads them.
func (o Ops) Decode() (list []mvcc.Placed, err error) {
	if o == nil {
		return nil, nil
	}
	r := reader{rest: o}
	r.eachOp(func(place uint32, message []byte) {
		op, err := decodeOp(message)
		if err != nil {
			r.fail()
		}
		list = append(list, mvcc.Placed{Place: place, Op: op})
	})
	return list, r.end()
}

// putTag opens the message of an operation that is a put: field 2 of RequestOp, with a length. Protobuf goes through
// a oneof by reflection, which takes longer than the put itself, and so that one field is written and read here.
const putTag = 2<<3 | byte(protowire.BytesType)

// appendOp writes the length of an operation's message, and the message, behind dst.
func appendOp(dst []byte, op *pb.RequestOp) ([]byte, error) {
	put := op.GetRequestPut()
	if put == nil {
		message, err := raft.EncodeRequest(op)
		return protowire.AppendBytes(dst, message), err
	}
	field, err := raft.EncodeRequest(put)
	dst = binary.AppendUvarint(dst, uint64(1+protowire.SizeBytes(len(field))))
	return protowire.AppendBytes(append(dst, putTag), field), err
}

// decodeOp reads the message of an operation.
func decodeOp(message []byte) (*pb.RequestOp, error) {
	whole := new(struct {
		op     pb.RequestOp
		choice pb.RequestOp_RequestPut
		put    pb.PutRequest
	})
	if len(message) > 0 && message[0] == putTag {
		if field, n := protowire.ConsumeBytes(message[1:]); 1+n == len(message) {
			whole.op.Request, whole.choice.RequestPut = &whole.choice, &whole.put
			return &whole.op, proto.Unmarshal(field, &whole.put)
		}
	}
	return &whole.op, proto.Unmarshal(message, &whole.op)
}

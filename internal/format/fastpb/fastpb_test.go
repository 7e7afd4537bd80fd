package fastpb

import (
	"bytes"
	"math"
	"math/rand/v2"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
)

var roots = []proto.Message{&lockcmd.Command{}, &pb.TxnRequest{}, &pb.PutRequest{}, &pb.DeleteRangeRequest{}}

func decodeLike(d *Decoder, like proto.Message, payload []byte) (proto.Message, bool) {
	switch like.(type) {
	case *lockcmd.Command:
		return d.Lock(payload)
	case *pb.TxnRequest:
		return d.Txn(payload)
	case *pb.PutRequest:
		return d.Put(payload)
	}
	return d.DeleteRange(payload)
}

// generator fills messages from their descriptors, so it also sets a field that the codec does not know yet.
type generator struct {
	*rand.Rand

	// unusual is set once the message has something that the codec must decline.
	unusual bool
}

func (g *generator) fill(m protoreflect.Message) protoreflect.Message {
	fields := m.Descriptor().Fields()
	for _, i := range g.Perm(fields.Len()) {
		f := fields.Get(i)
		declined := f.FullName() == "etcdserverpb.Compare.range_end" || f.FullName() == "etcdserverpb.RequestOp.request_txn"
		switch oneof := f.ContainingOneof(); {
		case g.IntN(3) == 0, declined && g.IntN(10) > 0, oneof != nil && m.WhichOneof(oneof) != nil:
		case f.IsList():
			list := m.Mutable(f).List()
			for range g.IntN(4) {
				list.Append(g.value(list.NewElement()))
			}
		default:
			m.Set(f, g.value(m.NewField(f)))
			g.unusual = g.unusual || declined && m.Has(f)
		}
	}
	if g.IntN(50) == 0 {
		m.SetUnknown([]byte{varintTag(15), 1})
		g.unusual = true
	}
	return m
}

func (g *generator) value(zero protoreflect.Value) protoreflect.Value {
	n := []int64{0, 1, 2, -1, 127, 128, math.MaxInt64, math.MinInt64, g.Int64()}[g.IntN(9)]
	switch v := zero.Interface().(type) {
	case bool:
		return protoreflect.ValueOf(n != 0)
	case int64:
		return protoreflect.ValueOf(n)
	case uint64:
		return protoreflect.ValueOf(uint64(n))
	case protoreflect.EnumNumber:
		return protoreflect.ValueOf(protoreflect.EnumNumber(n))
	case []byte:
		size := []int{0, 1, 1, g.IntN(200), g.IntN(maxBytes / 2)}[g.IntN(5)]
		return protoreflect.ValueOf(bytes.Repeat([]byte{byte(n) | 1}, size))
	case protoreflect.Message:
		return protoreflect.ValueOf(g.fill(v))
	}
	panic("a message has a new type of field: add it to the codec and to this generator")
}

// This test fails if a message gains a field that the codec lacks.
func TestEveryFieldMatchesTheGeneratedCodec(t *testing.T) {
	var d Decoder
	var kept, wantKept []byte
	for seed := range uint64(8000) {
		g := generator{Rand: rand.New(rand.NewPCG(seed, 0))}
		m := g.fill(roots[g.IntN(len(roots))].ProtoReflect().New()).Interface()
		want, err := proto.Marshal(m)
		if err != nil {
			t.Fatal(err)
		}
		usual := !g.unusual && len(want) <= maxBytes
		if got, ok := Marshal(m); ok != usual || ok && !bytes.Equal(got, want) {
			t.Fatalf("seed %d: Marshal(%v) = %x, %t; want %x, %t", seed, m, got, ok, want, usual)
		}
		got, ok := decodeLike(&d, m, want)
		clear(want) // the message must not alias the payload
		if ok != usual || ok && !proto.Equal(got, m) {
			t.Fatalf("seed %d: decoded %v, %t; want %v, %t", seed, got, ok, m, usual)
		}
		if !bytes.Equal(kept, wantKept) {
			t.Fatalf("seed %d: the key of an earlier message has changed", seed)
		}
		if put, ok := got.(*pb.PutRequest); ok {
			kept, wantKept = put.Key, bytes.Clone(put.Key)
		}
	}
}

func TestOperationMatchesTheGeneratedCodec(t *testing.T) {
	for seed := range uint64(1000) {
		g := generator{Rand: rand.New(rand.NewPCG(seed, 0))}
		m := g.fill(new(pb.RequestOp).ProtoReflect()).Interface()
		want, _ := proto.Marshal(m)
		if got, ok := Marshal(m); ok != (!g.unusual && len(want) <= maxBytes) || ok && !bytes.Equal(got, want) {
			t.Fatalf("seed %d: Marshal(%v) = %x, %t; want %x", seed, m, got, ok, want)
		}
	}
}

func TestMarshalDeclinesNilAndOtherMessages(t *testing.T) {
	for _, m := range []proto.Message{
		(*pb.PutRequest)(nil), &pb.LeaseGrantRequest{}, &lockcmd.Command{Ops: []*lockcmd.Op{nil}},
		&pb.TxnRequest{Compare: []*pb.Compare{nil}}, &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{}}}},
	} {
		if _, ok := Marshal(m); ok {
			t.Errorf("accepted %T %[1]v", m)
		}
	}
}

func TestDecodingAllocatesOnlyKeysAndValues(t *testing.T) {
	key := []byte("a/1")
	c := &lockcmd.Command{Key: key, Check: &lockcmd.Check{}, Grants: []*lockcmd.Lease{{Id: 1}}, Ops: []*lockcmd.Op{{Key: key, Value: key}}}
	var d Decoder
	for _, m := range []proto.Message{c, c.Txn()} {
		payload, _ := Marshal(m)
		if n := testing.AllocsPerRun(100, func() { decodeLike(&d, m, payload) }); n != 2 {
			t.Errorf("%T takes %v allocations, want 2", m, n)
		}
	}
}

func FuzzAgainstTheGeneratedCodec(f *testing.F) {
	g := generator{Rand: rand.New(rand.NewPCG(1, 1))}
	for i := range 100 {
		if payload, _ := proto.Marshal(g.fill(roots[i%len(roots)].ProtoReflect().New()).Interface()); len(payload) < 400 {
			f.Add(payload, payload[:len(payload)/2])
			f.Add(bytes.Repeat(payload, 2), payload)
		}
	}
	f.Fuzz(func(t *testing.T, first, second []byte) {
		var d Decoder
		for _, root := range roots {
			for _, payload := range [][]byte{first, second} {
				want := root.ProtoReflect().New().Interface()
				err := proto.Unmarshal(payload, want)
				if got, ok := decodeLike(&d, root, payload); ok && (err != nil || !proto.Equal(got, want)) {
					t.Fatalf("decoded %x as %v, want %v, %v", payload, got, want, err)
				}
				encoded, _ := proto.Marshal(want)
				if got, ok := Marshal(want); ok && !bytes.Equal(got, encoded) {
					t.Fatalf("encoded %v as %x, want %x", want, got, encoded)
				}
			}
		}
	})
}

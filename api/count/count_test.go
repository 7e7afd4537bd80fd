package count

import (
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/test/fuzztest"
	"github.com/latchkey-db/latchkey/keyspace/validate"
)

const maxOps = 6

// randomTxn returns a read-only transaction near the limits, which may lack a key or an operation.
func randomTxn(r *rand.Rand, depth int) *pb.TxnRequest {
	key := func() []byte { return []byte("k")[:min(1, r.IntN(40))] }
	ops := func() (all []*pb.RequestOp) {
		for range r.IntN(4) {
			op := &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: key(), Limit: 1}}}
			if n := r.IntN(60); n == 0 {
				op.Request = nil
			} else if n < 15 && depth > 0 {
				op.Request = &pb.RequestOp_RequestTxn{RequestTxn: randomTxn(r, depth-1)}
			}
			all = append(all, op)
		}
		return all
	}
	txn := &pb.TxnRequest{Success: ops(), Failure: ops()}
	for range r.IntN(4) {
		txn.Compare = append(txn.Compare, &pb.Compare{Key: key(), RangeEnd: []byte("z")})
	}
	return txn
}

func decodedElements(txn *pb.TxnRequest) int {
	n := len(txn.GetCompare())
	for _, op := range slices.Concat(txn.GetSuccess(), txn.GetFailure()) {
		n += 1 + decodedElements(op.GetRequestTxn())
	}
	return n
}

// agrees checks the count of a canonical encoding against the decoded transaction and its validation.
func agrees(t *testing.T, txn *pb.TxnRequest) {
	t.Helper()
	wire, _ := proto.Marshal(txn)
	text, _ := protojson.Marshal(txn)
	invalid := validate.NewRules(1, validate.Limits{MaxTxnOps: maxOps}).Txn(txn)
	guarded := errors.Is(invalid, validate.ErrTooManyOps) || errors.Is(invalid, validate.ErrEmptyKey) || errors.Is(invalid, validate.ErrEmptyOp)
	for _, from := range []source{&wireSource{wire}, newJSONSource(text)} {
		c := &counter{from: from}
		_, err := c.txn(maxOps, 0)
		if c.elements > Few || errors.Is(err, errMalformed) && len(text) > Few {
			continue // the count may have ended early
		}
		if err != nil || c.elements != decodedElements(txn) || invalid == nil && c.fault != nil || guarded && c.fault == nil ||
			errors.Is(invalid, validate.ErrTooManyOps) && !errors.Is(c.fault, invalid) {
			t.Fatalf("%T of %s: %d elements, fault %v, error %v; want %d and %v", from, text, c.elements, c.fault, err, decodedElements(txn), invalid)
		}
	}
}

func TestCountAgreesWithValidation(t *testing.T) {
	for seed := range uint64(3000) {
		agrees(t, randomTxn(rand.New(rand.NewPCG(seed, 0)), 3))
	}
}

// FuzzCount checks that a decoder never builds more elements than were counted, even from malformed input.
func FuzzCount(f *testing.F) {
	for seed := range uint64(20) {
		txn := randomTxn(rand.New(rand.NewPCG(seed, 0)), 2)
		wire, _ := proto.Marshal(txn)
		f.Add(wire)
		f.Add([]byte(protojson.MarshalOptions{UseProtoNames: seed%2 == 0, EmitUnpopulated: seed%3 == 0}.Format(txn)))
	}
	f.Add([]byte(`{"x":[{}],"compare":null,"success":[{"request_put":null,"requestTxn":{"compare":[{"k\u0065y":""},null]}}]}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		fuzztest.BoundAllocation(t, len(data))
		for from, decode := range map[source]func([]byte, proto.Message) error{
			&wireSource{data}: proto.Unmarshal, newJSONSource(data): protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal,
		} {
			counted, refusal := elements(from, txnType, maxOps)
			txn := new(pb.TxnRequest)
			err := decode(data, txn)
			if refusal == nil && counted < decodedElements(txn) {
				t.Fatalf("%T: counted %d elements, but %d were decoded", from, counted, decodedElements(txn))
			}
			if err == nil {
				agrees(t, txn)
			}
		}
	})
}

func TestFlatLists(t *testing.T) {
	for _, n := range []int{Few, Few + 1} {
		for _, m := range []proto.Message{
			&latchkeyv1.AcquireRequest{Keys: make([]string, n), Metadata: "m"}, &latchkeyv1.CallBatch{Calls: make([]*latchkeyv1.Call, n)},
			&latchkeyv1.SplitRequest{Keys: make([][]byte, n)}, &pb.MemberAddRequest{PeerURLs: make([]string, n)},
		} {
			wire, _ := proto.Marshal(m)
			text, _ := protojson.Marshal(m)
			if _, err := Wire(wire, m, maxOps); (err != nil) != (n > Few) || (JSON(text, m, maxOps) != nil) != (n > Few) {
				t.Errorf("%T with %d elements: %v", m, n, err)
			}
		}
		array, object := "["+strings.Repeat(`",",`, n-1)+`""]`, "{"+strings.Repeat(`"a":[1,2],`, n-1)+`"b":0}`
		if TooManyItems([]byte(array)) != (n > Few) || TooManyItems([]byte(object)) != (n > Few) {
			t.Errorf("TooManyItems with %d items", n)
		}
	}
}

package sample

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
	"github.com/latchkey-db/latchkey/router/reports"
)

func put(format string, args ...any) *pb.PutRequest {
	return &pb.PutRequest{Key: fmt.Appendf(nil, format, args...)}
}

func txn(puts ...*pb.PutRequest) *pb.TxnRequest {
	r := new(pb.TxnRequest)
	for _, p := range puts {
		r.Success = append(r.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: p}})
	}
	return r
}

func TestAdvice(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 2))
	// mutex is the acquire or the release of an etcd lock.
	mutex := func(name string) proto.Message {
		lease := 1 + rnd.Int64N(1000)
		key := fmt.Appendf(nil, "%s/%x", name, lease)
		if rnd.IntN(2) == 0 {
			return &pb.DeleteRangeRequest{Key: key}
		}
		return txn(&pb.PutRequest{Key: key, Lease: lease})
	}
	stored := func(key []byte) *mvccpb.KeyValue {
		kv := &mvccpb.KeyValue{Key: key}
		if _, err := fmt.Sscanf(string(key[strings.LastIndex(string(key), "/")+1:]), "%x", &kv.Lease); err != nil || !strings.HasPrefix(string(key), "/locks/") {
			return nil
		}
		return kv
	}
	for _, test := range []struct {
		name    string
		request func(i int) proto.Message
		want    string
	}{
		{"plain keys", func(int) proto.Message { return put("/k/%03d", rnd.IntN(1000)) }, `^key /k/[45]\d\d$`},
		{"etcd locks", func(int) proto.Message { return mutex(fmt.Sprint("/locks/", rnd.IntN(10))) }, `^key /locks/5/$`},
		{"the lock API", func(int) proto.Message {
			return &lockcmd.Command{Key: fmt.Appendf(nil, "job%d/%x", rnd.IntN(2), rnd.Int64())}
		}, `^key job1/$`},
		{"a hot lock", func(i int) proto.Message {
			if i%10 == 0 {
				return put("/k/%d", i)
			}
			return mutex("/locks/<b>\n")
		}, `^hot lock /locks/<b>\n$`},
		{"a hot key", func(int) proto.Message { return put("counter") }, `^hot key counter$`},
		{"keys inside a lock's directory", func(i int) proto.Message {
			if i%150 == 0 {
				return mutex("/locks/a")
			}
			return put("/locks/a/data/x%03d", rnd.IntN(1000))
		}, `^no key divides`},
		{"rising names", func(i int) proto.Message { return put("/k/%09d", i) }, `ever-rising`},
		{"transactions over both halves", func(int) proto.Message { return txn(put("a%d", rnd.IntN(99)), put("b%d", rnd.IntN(99))) }, `^no key divides`},
		{"a lease for each cycle", func(i int) proto.Message {
			if i%3 == 0 {
				return new(pb.LeaseGrantRequest)
			}
			return mutex(fmt.Sprint("/locks/", rnd.IntN(10)))
		}, `grant leases`},
		{"long keys", func(int) proto.Message { return put("%d%s", rnd.IntN(2), strings.Repeat("x", 5000)) }, `^key 1x{1000}x{23}$`},
		{"no keys", func(int) proto.Message { return new(pb.LeaseRevokeRequest) }, `^no key divides`},
	} {
		t.Run(test.name, func(t *testing.T) {
			var advice reports.Advice
			var candidate []byte
			for n := range 2 {
				var r round
				for i := range sampleSize {
					r.offer(test.request(n*sampleSize+i), stored)
				}
				if advice, candidate = advise(r.kept, candidate); n == 0 && advice.Key != nil {
					t.Errorf("the key %q was not confirmed by a second sample", advice.Key)
				}
			}
			got := advice.Obstacle
			switch {
			case advice.Key != nil:
				got += "key " + string(advice.Key)
			case advice.HotIsLock:
				got += "hot lock " + string(advice.Hot)
			case advice.Hot != nil:
				got += "hot key " + string(advice.Hot)
			}
			if !regexp.MustCompile(test.want).MatchString(got) {
				t.Errorf("got %q, want %s", got, test.want)
			}
		})
	}
}

func TestARoundIsBoundedAndUniform(t *testing.T) {
	var r round
	const requests = 50 * sampleSize
	for i := range requests {
		r.offer(put("%09d", i), nil)
	}
	// The share is binomial with a standard deviation of 0.016.
	if left, _, _ := divide(r.kept, put("%09d", requests/2).GetKey()); len(r.kept) != sampleSize || left < 0.35 || left > 0.65 {
		t.Errorf("kept %d requests, a share of %.2f from the first half", len(r.kept), left)
	}
}

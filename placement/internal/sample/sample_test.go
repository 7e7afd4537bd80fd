package sample

import (
	"fmt"
	"math"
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

// stored has every key below /locks/ as the queue entry of the lease in its name. A lease n has the lock /locks/n.
var stored = contents{
	get: func(key []byte) *mvccpb.KeyValue {
		kv := &mvccpb.KeyValue{Key: key}
		_, err := fmt.Sscanf(string(key[strings.LastIndex(string(key), "/")+1:]), "%x", &kv.Lease)
		if err != nil || !strings.HasPrefix(string(key), "/locks/") {
			return nil
		}
		return kv
	},
	attached: func(lease int64) []byte {
		if lease == 0 {
			return nil
		}
		return fmt.Appendf(nil, "/locks/%d/%x", lease, lease)
	},
}

// sampled returns the advice after two rounds of requests.
func sampled(t *testing.T, request func(i int) proto.Message) (advice reports.Advice) {
	t.Helper()
	var next candidates
	for n := range 2 {
		var r round
		for i := range sampleSize {
			r.offer(request(n*sampleSize+i), stored)
		}
		advice, next = advise(r.kept, next)
		if n == 0 && (advice.Key != nil || advice.Cuts != nil) {
			t.Errorf("%+v was not confirmed by a second sample", advice)
		}
	}
	return advice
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
		{"long keys", func(int) proto.Message { return put("%d%s", rnd.IntN(2), strings.Repeat("x", 5000)) }, `^key 1x{1000}x{23}$`},
		{"no keys", func(int) proto.Message { return new(pb.LeaseRevokeRequest) }, `^no key divides`},
	} {
		t.Run(test.name, func(t *testing.T) {
			advice := sampled(t, test.request)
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

// The requests are those that the shard's leader gets for one lock cycle.
func TestTheLocksOfEveryClientAreDivided(t *testing.T) {
	entry := func(n int64) []byte { return stored.attached(n) }
	acquire := func(n int64) proto.Message {
		return &lockcmd.Command{Key: entry(n), Ops: []*lockcmd.Op{{Key: entry(n), Lease: n}}}
	}
	// recipe is the first request of concurrency.Mutex and concurrency.Election.
	recipe := func(n int64) proto.Message {
		r := txn(&pb.PutRequest{Key: entry(n), Lease: n})
		r.Compare = []*pb.Compare{{Key: entry(n), Target: pb.Compare_CREATE}}
		r.Failure = []*pb.RequestOp{{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: entry(n)}}}}
		return r
	}
	remove := func(n int64) proto.Message { return &pb.DeleteRangeRequest{Key: entry(n)} }
	revoke := func(n int64) proto.Message { return &pb.LeaseRevokeRequest{ID: n} }
	revokeEmpty := func(int64) proto.Message { return new(pb.LeaseRevokeRequest) }
	named := func(n int64) proto.Message { return &lockcmd.Grants{Leases: []*lockcmd.Lease{{Id: n}}} }
	keyless := func(n int64) proto.Message { return &lockcmd.Command{Grants: []*lockcmd.Lease{{Id: n}}} }
	unnamed := func(n int64) proto.Message { return &pb.LeaseGrantRequest{ID: n} }
	type cycle []func(n int64) proto.Message
	for name, test := range map[string]struct {
		cycle   cycle
		unnamed float64
	}{
		"a session that names its lock":   {cycle{named, acquire, revoke}, 0},
		"a session of many locks":         {cycle{acquire, remove}, 0},
		"a lease granted before a lock":   {cycle{keyless, acquire, remove}, 0},
		"an election of our clients":      {cycle{named, recipe, revoke}, 0},
		"a recipe with a lasting session": {cycle{recipe, remove}, 0},
		"a recipe with a session a lock":  {cycle{unnamed, recipe, remove, revokeEmpty}, 0.25},
	} {
		t.Run(name, func(t *testing.T) {
			rnd := rand.New(rand.NewPCG(1, 2))
			advice := sampled(t, func(i int) proto.Message { return test.cycle[i%len(test.cycle)](1000 + rnd.Int64N(9000)) })
			if !regexp.MustCompile(`^/locks/5\d\d\d/$`).Match(advice.Key) || advice.UnnamedGrants != test.unnamed || len(advice.Cuts) < parts-3 {
				t.Fatalf("got %+v", advice)
			}
			for _, c := range advice.Cuts {
				var n float64
				if _, err := fmt.Sscanf(string(c.Key), "/locks/%f/", &n); err != nil || len(c.Key) != len("/locks/1000/") || math.Abs((n-1000)/9000-c.Share) > 0.05 {
					t.Errorf("the cut at %q has a share of %.2f", c.Key, c.Share)
				}
			}
		})
	}
}

// The planner compares the shares of cuts with the loads of shards, so both must count alike.
func TestRequestsWeighWhatTheyWrite(t *testing.T) {
	advice := sampled(t, func(i int) proto.Message {
		if i%2 == 0 {
			return txn(put("a1"), put("a2"))
		}
		return put("b")
	})
	if len(advice.Cuts) != 1 || math.Abs(advice.Cuts[0].Share-2.0/3) > 0.001 {
		t.Errorf("got %+v, want one cut at two thirds", advice.Cuts)
	}
}

func TestARoundIsBoundedAndUniform(t *testing.T) {
	var r round
	const requests = 50 * sampleSize
	for i := range requests {
		r.offer(put("%09d", i), stored)
	}
	// The share is binomial with a standard deviation of 0.016.
	if left, _, _ := divide(r.kept, put("%09d", requests/2).GetKey()); len(r.kept) != sampleSize || left < 0.35 || left > 0.65 {
		t.Errorf("kept %d requests, a share of %.2f from the first half", len(r.kept), left)
	}
}

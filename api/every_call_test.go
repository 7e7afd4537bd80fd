package api_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"reflect"
	"runtime/metrics"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/latchkey-db/latchkey/api"
	"github.com/latchkey-db/latchkey/api/admin"
	"github.com/latchkey-db/latchkey/latchkeytest"
)

const (
	// The directory "big" has heavyBytes of values, and heavyLease has as many bytes of keys.
	heavyBytes, heavyLease, emptyLease = 12 << 20, 7, 8
	pieces                             = 64
	// allowedBytes is what a call may allocate.
	allowedBytes = heavyBytes * 2 / 3
	// blockedAfter ends calls that wait for a lock or an event. A slow machine only makes the test miss more.
	blockedAfter = 150 * time.Millisecond
)

// aims are the values of request fields, by name, that make a call read as much as it can.
var aims = map[string]any{
	"key": "big/", "range_end": "big0", "prefix": "big", "name": "big", "lock_key": "big",
	"prev_kv": true, "keys": true, "by_waiters": true, "ID": heavyLease, "lease": emptyLease,
	"client_id": "c", "fencing_token": 2, "lease_time_ms": 5000, "block_time_ms": 5000, "ttl_ms": 5000,
}

// unaimed are the methods that get an empty request, because they would destroy or move the data.
var unaimed = map[protoreflect.Name]bool{"LeaseRevoke": true, "Split": true, "Merge": true}

// piecewise are the methods that pass through all data, and keep a bounded part of it at a time.
var piecewise = map[protoreflect.Name]bool{"RangeStream": true, "Snapshot": true, "Hash": true, "HashKV": true, "Defragment": true}

// TestEveryCallIsWithinTheBudgets aims every method and route at more data than the budgets allow. A call must be
// refused, or do without that data.
func TestEveryCallIsWithinTheBudgets(t *testing.T) {
	services, routes := api.Surface(t, new(admin.Service))
	for name, splits := range map[string]string{"one shard": "", "divided": "big/12,keys/12"} {
		t.Run(name, func(t *testing.T) {
			n := heavyNode{latchkeytest.Start(t, "--budget-response-bytes=1048576", "--initial-splits="+splits, "--log-level=error"), t}
			n.fill()
			for _, service := range services {
				d, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(service))
				n.must(err)
				methods := d.(protoreflect.ServiceDescriptor).Methods()
				for i := range methods.Len() {
					n.tryMethod(methods.Get(i))
				}
			}
			for _, r := range routes {
				path := strings.ReplaceAll(r.Path, "{lock_key}", "big")
				if path == "/api/v1/locks" {
					path += "?sort=waiters&prefix=big"
				}
				n.tryRoute(r.Method, path, n.aimedJSON(r))
			}
			if resp, err := n.Client.Get(t.Context(), "big/", clientv3.WithPrefix(), clientv3.WithCountOnly()); err != nil || resp.Count < pieces {
				t.Errorf("a call has destroyed the data, so add it to unaimed: %v, %v", resp, err)
			}
		})
	}
}

type heavyNode struct {
	*latchkeytest.Server

	t *testing.T
}

func (n heavyNode) must(err error) {
	n.t.Helper()
	if err != nil {
		n.t.Fatal(err)
	}
}

func (n heavyNode) fill() {
	ctx, piece := n.t.Context(), strings.Repeat("x", heavyBytes/pieces)
	for _, id := range []int64{heavyLease, emptyLease} {
		_, err := pb.NewLeaseClient(n.Client.ActiveConnection()).LeaseGrant(ctx, &pb.LeaseGrantRequest{ID: id, TTL: 3600})
		n.must(err)
	}
	for i := range pieces {
		_, err := n.Client.Put(ctx, fmt.Sprintf("big/%02d", i), piece)
		n.must(err)
		_, err = n.Client.Put(ctx, fmt.Sprintf("keys/%02d%s", i, piece), "", clientv3.WithLease(heavyLease))
		n.must(err)
	}
}

// try fails the test if a call always allocates too much. Background work can spoil single attempts.
func (n heavyNode) try(name string, call func(context.Context)) {
	n.t.Helper()
	allocated := func() uint64 {
		sample := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}}
		metrics.Read(sample)
		return sample[0].Value.Uint64()
	}
	var used uint64
	for began, attempts := time.Now(), 0; attempts < 5 || time.Since(began) < 5*time.Second; attempts++ {
		ctx, cancel := context.WithTimeout(n.t.Context(), blockedAfter)
		before := allocated()
		call(ctx)
		cancel()
		if used = allocated() - before; used <= allowedBytes {
			return
		}
	}
	n.t.Errorf("%s allocates %d MiB with a budget of 1 MiB", name, used>>20)
}

// tryMethod calls a method by gRPC, and through the JSON gateway if it has a route there.
func (n heavyNode) tryMethod(m protoreflect.MethodDescriptor) {
	if piecewise[m.Name()] {
		return
	}
	req, name := dynamicpb.NewMessage(m.Input()), fmt.Sprintf("/%s/%s", m.Parent().FullName(), m.Name())
	if !unaimed[m.Name()] {
		aim(req, 3)
	}
	n.try(name, func(ctx context.Context) {
		s, err := n.Client.ActiveConnection().NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, name, grpc.MaxCallRecvMsgSize(1<<30))
		if err == nil && s.SendMsg(req) == nil && s.CloseSend() == nil {
			_ = s.RecvMsg(dynamicpb.NewMessage(m.Output()))
		}
	})
	m.Options().ProtoReflect().Range(func(f protoreflect.FieldDescriptor, rule protoreflect.Value) bool {
		if f.FullName() == "google.api.http" {
			body, err := protojson.Marshal(req)
			n.must(err)
			n.tryRoute(http.MethodPost, rule.Message().Get(f.Message().Fields().ByName("post")).String(), body)
		}
		return true
	})
}

func (n heavyNode) tryRoute(method, path string, body []byte) {
	n.try(method+" "+path, func(ctx context.Context) {
		req, err := http.NewRequestWithContext(ctx, method, n.URL+path, bytes.NewReader(body))
		n.must(err)
		req.Close = true
		if resp, err := http.DefaultClient.Do(req); err == nil {
			_, _ = io.Copy(io.Discard, resp.Body)
			_ = resp.Body.Close()
		}
	})
}

// aim fills a request and its messages down to a depth. A oneof gets its first field, and a list one element.
func aim(m protoreflect.Message, depth int) {
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		value := aims[string(f.Name())]
		switch oneof := f.ContainingOneof(); {
		case f.IsMap(), oneof != nil && m.WhichOneof(oneof) != nil:
		case f.Message() != nil && depth > 0 && f.IsList():
			aim(m.Mutable(f).List().AppendMutable().Message(), depth-1)
		case f.Message() != nil && depth > 0:
			aim(m.Mutable(f).Message(), depth-1)
		case f.Message() == nil && !f.IsList() && value != nil:
			field, _ := json.Marshal(map[string]any{string(f.Name()): value})
			if text, ok := value.(string); ok && f.Kind() == protoreflect.BytesKind {
				field, _ = json.Marshal(map[string][]byte{string(f.Name()): []byte(text)})
			}
			if one := m.New().Interface(); protojson.Unmarshal(field, one) == nil { // or else the field has another type
				proto.Merge(m.Interface(), one)
			}
		}
	}
}

// aimedJSON returns the body for a route.
func (n heavyNode) aimedJSON(r api.Route) []byte {
	fields := make(map[string]any)
	if r.Request != nil && !strings.HasPrefix(r.Path, "/api/v1/shards/") {
		for _, f := range reflect.VisibleFields(reflect.TypeOf(r.Request)) {
			if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); aims[name] != nil && f.Type.Kind() != reflect.Slice {
				fields[name] = aims[name]
			}
		}
	}
	body, err := json.Marshal(fields)
	n.must(err)
	return body
}

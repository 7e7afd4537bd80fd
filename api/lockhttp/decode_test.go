package lockhttp

import (
	"encoding/json"
	"errors"
	"reflect"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/api/apierr"
	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/test/fuzztest"
	"github.com/latchkey-db/latchkey/lock"
)

func TestLockJSONVariants(t *testing.T) {
	want := &latchkeyv1.AcquireRequest{LockKey: "l", LeaseTimeMs: 10000, Mode: latchkeyv1.Mode_SHARED}
	for _, body := range []string{
		protojson.Format(want),
		"\uFEFF" + `{"lock_key":"l","lease_time_ms":10000,"mode":"shared"}` + "\r\n",
		`{"lock_key":"l","lease_time_ms":"10000","mode":"shared","of":null,"client_id":null}`,
		`{"LockKey":"l","LEASE_TIME_MS":10000.0,"mode":"shared"}`,
		`{ "lock_key" : "\u006c" , "lease_time_ms" : 10000 , "mode" : "shared" }`,
		`{"lockKey":"l","leaseTimeMs":1e4,"mode":"shared"}`,
	} {
		var r acquireJSON
		check(t, decodeRequest([]byte(body), &r))
		if got, err := r.message(); err != nil || !proto.Equal(got, want) {
			t.Errorf("%s: %v, %v", body, got, err)
		}
	}
	var r releaseJSON
	if err := decodeRequest([]byte(`{"fencingToken":"9007199254740993"}`), &r); err != nil || r.FencingToken != 1<<53+1 {
		t.Errorf("a large token: %d, %v", r.FencingToken, err)
	}
	var wrong *lock.FieldError
	if err := decodeRequest([]byte(`{"lockKey":"a","lock_key":"b"}`), &r); !errors.As(err, &wrong) {
		t.Errorf("two spellings of one field: %v", err)
	}
}

// A body is either rejected as invalid, or decodes to a request that survives a round trip.
func FuzzLockJSON(f *testing.F) {
	for _, body := range []string{`{}`, `{"keys":["a"],"leaseTimeMs":"1e3","of":2.0}`, `{"lock_key":"\u00e4","extend_time_ms":5}`} {
		f.Add([]byte(body))
	}
	endpoints := New(nil, nil).Endpoints
	f.Fuzz(func(t *testing.T, body []byte) {
		fuzztest.BoundAllocation(t, len(body))
		for _, e := range endpoints {
			if e.Request == nil {
				continue
			}
			of := reflect.TypeOf(e.Request)
			first, second := reflect.New(of).Interface(), reflect.New(of).Interface()
			if err := decodeRequest(body, first); err != nil {
				if status.Code(apierr.LockStatus(err)) != codes.InvalidArgument {
					t.Fatalf("%s: %v", e.Path, err)
				}
				continue
			}
			plain, err := json.Marshal(first)
			check(t, err)
			if err := decodeRequest(plain, second); err != nil || !reflect.DeepEqual(first, second) {
				t.Fatalf("%s: %+v became %+v, %v", e.Path, first, second, err)
			}
		}
	})
}

func check(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

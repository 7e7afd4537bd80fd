package lockhttp

import (
	"cmp"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
)

// The parameters of GET routes are not generated, so a new field of their requests must be added by hand.
func TestEveryFieldOfAQueryIsAParameter(t *testing.T) {
	renamed := map[string]string{"by_waiters": "sort", "by_wait": "sort", "from_revision": "from"}
	h := New(nil, nil)
	for path, request := range map[string]proto.Message{
		Prefix + "locks":    &latchkeyv1.ListRequest{},
		Prefix + "expiries": &latchkeyv1.ListExpiriesRequest{},
		lockPath:            &latchkeyv1.GetRequest{},
		watchPath:           &latchkeyv1.WatchRequest{},
	} {
		e, _ := h.find(path)
		fields := request.ProtoReflect().Descriptor().Fields()
		for i := range fields.Len() {
			field := string(fields.Get(i).Name())
			parameter := cmp.Or(renamed[field], field)
			if !slices.Contains(e.query, parameter) && !strings.Contains(path, "{"+parameter+"}") {
				t.Errorf("%s has no parameter for %s", path, fields.Get(i).FullName())
			}
		}
	}
}

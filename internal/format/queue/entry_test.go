package queue

import (
	"reflect"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

// The values are stored and replicated, and clients of earlier releases read them.
func TestEntryKeepsItsBytes(t *testing.T) {
	for want, e := range map[string]Entry{
		`{"asked":0}`: {},
		`{"client":"a\u003cb","mode":"shared","permits":1,"of":2,"calls":[{"id":"r","attempt":"x y"}],"released":["d"],"own":true,"ttl":3,` +
			`"guard":{"key":"g","lease":4},"delay":5,"minimum":{"key":"m","lease":6,"ms":7},"guards":true,"reason":"why","asked":8,"metadata":"é\n"}`: {
			Client: "a<b", Mode: Shared, Permits: 1, Of: 2, Calls: []Call{{ID: "r", Attempt: "x y"}}, Released: []string{"d"}, Own: true, TTL: 3,
			DelayKey: &DelayKey{Key: "g", Lease: 4}, Delay: 5, Minimum: &Minimum{Key: "m", Lease: 6, Millis: 7}, Auxiliary: true, Reason: "why", Asked: 8,
			Metadata: "é\n",
		},
	} {
		if got := string(e.Value()); got != ValuePrefix+want {
			t.Errorf("encoded %s, want %s", got, want)
		}
		if got := EntryOf(&mvccpb.KeyValue{Value: []byte(ValuePrefix + want)}); !reflect.DeepEqual(got, e) {
			t.Errorf("decoded %s as %+v", want, got)
		}
	}
}

// A replica of an older version ignores the field, and must decide a try-lock in the same way.
func TestMalformedMinimumKeepsTheMode(t *testing.T) {
	for _, minimum := range []string{`1`, `"a"`, `[]`, `{"lease":"a"}`} {
		if e := EntryOf(&mvccpb.KeyValue{Value: []byte(ValuePrefix + `{"mode":"shared","minimum":` + minimum + `}`)}); e.Mode != Shared {
			t.Errorf("with %s, the mode is %s", minimum, e.Mode)
		}
	}
}

package queue

import (
	"reflect"
	"slices"
	"strings"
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

// A replica of an older version ignores a new field, and must decide a try-lock in the same way.
func TestMalformedNewFieldsKeepTheMode(t *testing.T) {
	original := strings.Fields("client mode permits of calls released own ttl guard delay guards reason asked metadata")
	for field := range reflect.TypeFor[Entry]().Fields() {
		name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		if slices.Contains(original, name) {
			continue
		}
		for _, value := range []string{`1`, `"a"`, `[]`, `{"lease":"a"}`} {
			if e := EntryOf(&mvccpb.KeyValue{Value: []byte(ValuePrefix + `{"mode":"shared","` + name + `":` + value + `}`)}); e.Mode != Shared {
				t.Errorf("with %s as %s, the mode is %s", value, name, e.Mode)
			}
		}
	}
}

func TestIsStandby(t *testing.T) {
	for value, want := range map[string]bool{
		"":                                      false,
		"host:12":                               true,
		ValuePrefix + `{"asked":1}`:             false,
		ValuePrefix + `{"standby":true}`:        true,
		ValuePrefix + `{"standby":1}`:           false,
		ValuePrefix + `{"name":"standby"}`:      false,
		string((&Entry{Standby: true}).Value()): true,
	} {
		if got := IsStandby(&mvccpb.KeyValue{Value: []byte(value)}); got != want {
			t.Errorf("IsStandby(%q) = %v, want %v", value, got, want)
		}
	}
}

package reports

import (
	"bytes"
	"reflect"
	"testing"
)

func TestCutsDisplaceNoSplitKey(t *testing.T) {
	advice := Advice{Key: []byte("m"), UnnamedGrants: 0.25, Cuts: []Cut{{Key: bytes.Repeat([]byte("c"), 600), Share: 0.25}}}
	room := adviceRoom{basic: 2, cuts: 1000}
	if got := adviceOf(room.encode(&advice)); !reflect.DeepEqual(got, advice) {
		t.Errorf("the first shard has %+v, want %+v", got, advice)
	}
	if got := adviceOf(room.encode(&advice)); string(got.Key) != "m" || got.Cuts != nil {
		t.Errorf("the second shard has %+v, want only the key", got)
	}
	if got := room.encode(&advice); got != nil {
		t.Errorf("the third shard has %+v, want nothing", got)
	}
}

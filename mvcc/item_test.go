package mvcc

import (
	"bytes"
	"reflect"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// The collector does not scan an item, so it would free whatever a pointer in the header refers to.
func TestHeaderHasNoPointer(t *testing.T) {
	for field := range reflect.TypeFor[header]().Fields() {
		if kind := field.Type.Kind(); kind != reflect.Bool && (kind < reflect.Int || kind > reflect.Uint64) {
			t.Errorf("field %s has type %s", field.Name, field.Type)
		}
	}
}

func TestItemKeepsItsKeyAndValue(t *testing.T) {
	var p probe
	for keyLen := range 100 {
		for size := range 20 {
			key, value := bytes.Repeat([]byte("k"), keyLen), bytes.Repeat([]byte("v"), size)
			it := newItem(header{mod: 7, size: int32(size)}, key, value)
			_ = append(it.key(), "must not reach the value"...)
			if !bytes.Equal(it.key(), key) || !bytes.Equal(it.value(), value) || !it.loaded || it.mod != 7 {
				t.Fatalf("item of %q and %q has %q and %q", key, value, it.key(), it.value())
			}
			if bare := it.withValue(nil); !bytes.Equal(bare.key(), key) || bare.value() != nil || bare.loaded != (size == 0) {
				t.Fatalf("item of %q without its %d bytes has %q and %q", key, size, bare.key(), bare.value())
			}
			if got := p.of(key).key(); !bytes.Equal(got, key) {
				t.Fatalf("probe of %q has %q", key, got)
			}
		}
	}
}

// valueBytes adds up the values that a tree retains.
func valueBytes(items *tree) (n int) {
	items.Scan(func(it *item) bool {
		n += len(it.value())
		return true
	})
	return n
}

func TestIndexesRetainNoSupersededOrLongValue(t *testing.T) {
	e := memEnv(t)
	e.s.counters.byCreation.Store(true)
	e.put("a/short", "first")
	e.put("a/rewritten", "first")
	e.put("a/rewritten", "second")
	long := strings.Repeat("v", 2*inlineValue)
	e.apply(func(w *Writer) {
		for _, ops := range [][]*pb.RequestOp{{opPut("a/young", long)}, {opPut("a/together", long), opPut("a/other", long)}} {
			if _, err := w.Txn(&pb.TxnRequest{Success: ops}, Opts{ShortLived: true}); err != nil {
				t.Fatal(err)
			}
		}
	})
	if got, want := valueBytes(e.s.cur), len("first"+"second"+long); got != want {
		t.Errorf("the current keys retain %d bytes of values, want %d", got, want)
	}
	if err := e.compact(e.s.Rev()); err != nil {
		t.Fatal(err)
	}
	if got, want := valueBytes(e.s.cur), len("first"+"second"); got != want {
		t.Errorf("after a promotion, the current keys retain %d bytes of values, want %d", got, want)
	}
	if got, want := valueBytes(e.s.creations.tree), len("first"); got != want {
		t.Errorf("the creation index retains %d bytes of values, want %d", got, want)
	}
	if got := e.mustGet(&pb.RangeRequest{Key: []byte("a/young")}); string(got.Kvs[0].Value) != long {
		t.Errorf("the promoted key has the value %q", got.Kvs[0].Value)
	}
}

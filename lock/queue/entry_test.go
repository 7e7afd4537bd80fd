package queue

import (
	"encoding/json"
	"math"
	"math/rand/v2"
	"reflect"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

// fill sets random fields by reflection, so it also sets one that the codec does not know yet.
func fill(rnd *rand.Rand, v reflect.Value, texts []string, numbers []int64) {
	switch v.Kind() {
	case reflect.Struct:
		for i := range v.NumField() {
			if rnd.IntN(3) > 0 {
				fill(rnd, v.Field(i), texts, numbers)
			}
		}
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(rnd, v.Elem(), texts, numbers)
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), rnd.IntN(3), 2))
		for i := range v.Len() {
			fill(rnd, v.Index(i), texts, numbers)
		}
	case reflect.String:
		v.SetString(texts[rnd.IntN(len(texts))])
	case reflect.Bool:
		v.SetBool(true)
	default:
		v.SetInt(numbers[rnd.IntN(len(numbers))])
	}
}

// checkRandomEntry compares both directions with encoding/json, and returns the entry's JSON.
func checkRandomEntry(tb testing.TB, seed uint64, texts []string, numbers ...int64) []byte {
	tb.Helper()
	var e Entry
	fill(rand.New(rand.NewPCG(seed, 0)), reflect.ValueOf(&e).Elem(), texts, numbers)
	want, _ := json.Marshal(&e)
	if got := e.Value(); string(got) != Mark+string(want) {
		tb.Fatalf("encoded %s, want %s", got, want)
	}
	checkDecoding(tb, string(want))
	return want
}

func checkDecoding(tb testing.TB, text string) {
	tb.Helper()
	var want Entry
	if json.Unmarshal([]byte(text), &want) != nil {
		want = Entry{Mode: Exclusive}
	}
	if got := EntryOf(&mvccpb.KeyValue{Value: []byte(Mark + text)}); !reflect.DeepEqual(got, want) {
		tb.Fatalf("decoded %s as %+v, want %+v", text, got, want)
	}
}

// This test fails if Entry gains a field that the codec lacks.
func TestEveryFieldMatchesEncodingJSON(t *testing.T) {
	for seed := range uint64(1024) {
		text := checkRandomEntry(t, seed, []string{"", "exclusive", "shared", "a/b c"}, 0, 1, 60, math.MaxInt32)
		if _, ok := parseEntry(text); !ok {
			t.Fatalf("%s needs reflection", text)
		}
		cut := int(seed) % len(text)
		checkDecoding(t, string(text[:cut])+string(text[cut+1:]))
		checkRandomEntry(t, seed, []string{string([]byte{byte(seed)}), "é\u2028"}, -1, math.MinInt64, math.MaxInt64)
	}
}

func FuzzAgainstEncodingJSON(f *testing.F) {
	for i, text := range []string{`{"asked":01}`, `{"asked":1e3}`, `{"asked":9223372036854775808}`, `{"asked":1}}`, `{"calls":[],"asked":1}`} {
		f.Add(text, int64(-i))
		f.Add(string(checkRandomEntry(f, uint64(i), []string{"a"}, 10)), int64(i))
	}
	f.Fuzz(func(t *testing.T, text string, n int64) {
		checkDecoding(t, text)
		checkRandomEntry(t, uint64(n), []string{text, "a"}, n, 1)
	})
}

// A replica of an older version ignores the field, and must decide a try-lock in the same way.
func TestMalformedMinimumKeepsTheMode(t *testing.T) {
	for _, minimum := range []string{`1`, `"a"`, `[]`, `{"lease":"a"}`} {
		if e := EntryOf(&mvccpb.KeyValue{Value: []byte(Mark + `{"mode":"shared","minimum":` + minimum + `}`)}); e.Mode != Shared {
			t.Errorf("with %s, the mode is %s", minimum, e.Mode)
		}
	}
}

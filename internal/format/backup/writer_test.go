package backup

import (
	"bytes"
	"io"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

type announced struct{ size int64 }

func (*announced) Measuring(int64) error { return nil }

func (a *announced) Announce(size int64) error {
	a.size = size
	return nil
}

func TestMeasuringNeedsNoValues(t *testing.T) {
	for _, n := range []int{0, 1, 110, 127, 128, 16_383, 16_384, 1 << 20} {
		var out bytes.Buffer
		var sizer announced
		measured := false
		err := Stream(&out, &sizer, func(w io.Writer) error {
			b, kv := NewWriter(w, 9), &mvccpb.KeyValue{Key: []byte("k"), CreateRevision: 2, ModRevision: 9, Version: 3, Lease: -1}
			if b.Measures() {
				measured = true
				b.MeasureKey(kv, n)
			} else {
				kv.Value = make([]byte, n)
				b.Key(kv)
			}
			return b.Close()
		})
		if err != nil || !measured || sizer.size != int64(out.Len()) || out.Len() < n {
			t.Errorf("a value of %d bytes: announced %d, wrote %d, measured %v: %v", n, sizer.size, out.Len(), measured, err)
		}
	}
}

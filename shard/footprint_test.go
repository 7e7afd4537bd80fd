package shard

import (
	"testing"

	"github.com/latchkey-db/latchkey/internal/format/lockcmd"
)

func TestFootprintNamesTheLeaseThatEnds(t *testing.T) {
	conflictsOnlyWith := func(f *footprint, id int64) bool {
		return f.conflicts(&Scope{Lease: id}) && !f.conflicts(&Scope{Lease: id + 1})
	}
	for _, kind := range []Kind{kindLeaseExpire, kindLeaseEnd, kindLeaseDrop, kindLeaseForget} {
		f := &footprint{leases: make(map[int64]bool)}
		if err := f.add(nil, kind, appendLeaseRef(nil, leaseRef{id: 7})); err != nil || !conflictsOnlyWith(f, 7) {
			t.Errorf("kind %v: %+v, %v", kind, f, err)
		}
	}
	f := &footprint{leases: make(map[int64]bool)}
	if f.addRequest(&lockcmd.Command{Revokes: []int64{7}}); !conflictsOnlyWith(f, 7) {
		t.Errorf("a release: %+v", f)
	}
}

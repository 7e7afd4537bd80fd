package verify

import (
	"slices"
	"testing"
)

func TestOutliers(t *testing.T) {
	for _, tc := range []struct {
		nodes int
		sums  map[uint64]uint32
		want  []uint64
	}{
		{3, map[uint64]uint32{1: 7, 2: 7, 3: 7}, nil},
		{3, map[uint64]uint32{1: 7}, nil},
		{3, map[uint64]uint32{1: 7, 2: 7, 3: 8}, []uint64{3}},
		{3, map[uint64]uint32{1: 8, 2: 7, 3: 7}, []uint64{1}},
		{3, map[uint64]uint32{1: 7, 2: 8}, []uint64{WholeCluster}},
		{3, map[uint64]uint32{1: 7, 2: 8, 3: 9}, []uint64{WholeCluster}},
		{2, map[uint64]uint32{1: 7, 2: 8}, []uint64{WholeCluster}},
		{4, map[uint64]uint32{1: 7, 2: 7, 3: 8, 4: 8}, []uint64{WholeCluster}},
		{5, map[uint64]uint32{1: 7, 2: 8, 3: 7, 4: 9, 5: 7}, []uint64{2, 4}},
	} {
		if got := outliers(tc.nodes, tc.sums); !slices.Equal(got, tc.want) {
			t.Errorf("of %d nodes with %v: %v, want %v", tc.nodes, tc.sums, got, tc.want)
		}
	}
}

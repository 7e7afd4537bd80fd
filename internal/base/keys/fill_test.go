package keys

import "testing"

func TestFillPositionsMatchesPositions(t *testing.T) {
	var got Span
	for _, s := range []Span{Point([]byte("a long key")), {}, {Start: []byte("a")}, {End: []byte("b")}} {
		if FillPositions(&got, s); !got.Equal(Positions(s)) {
			t.Errorf("%v: got %v, want %v", s, got, Positions(s))
		}
	}
}

package quota

import "testing"

func TestLongWaitThresholds(t *testing.T) {
	for ms, valid := range map[int64]bool{NeverLong: true, 1000: true, 86_400_000: true, 0: false, -2: false, 999: false, 1 << 62: false} {
		if err := (Quota{Prefix: []byte("a/"), LongWaitMs: ms}).Validate(); (err == nil) != valid {
			t.Errorf("%d ms: %v", ms, err)
		}
	}
}

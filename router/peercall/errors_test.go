package peercall

import (
	"errors"
	"fmt"
	"testing"
)

func TestErrorsKeepTheirNames(t *testing.T) {
	for _, k := range known {
		for _, err := range []error{k.err, fmt.Errorf("shard 7: %w", k.err)} {
			_, got := open(Failed(err))
			if !errors.Is(got, k.err) {
				t.Errorf("%v came as %v", err, got)
			}
		}
	}
	_, got := open(Failed(errors.New("disk on fire")))
	if got == nil || got.Error() != "disk on fire" {
		t.Errorf("another error came as %v", got)
	}
	if _, err := open(nil); err == nil {
		t.Error("an answer of no bytes was taken")
	}
}

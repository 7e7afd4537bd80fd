//go:build unix

package bounded

import (
	"errors"
	"testing"
)

func TestEndlessFileIsRefused(t *testing.T) {
	if _, err := ReadFile("/dev/zero", Settings); !errors.Is(err, ErrTooLarge) {
		t.Errorf("got %v", err)
	}
}

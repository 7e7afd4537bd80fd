package remote

import (
	"errors"
	"testing"
)

func TestUnknownMethodIsUnsupported(t *testing.T) {
	const unknown = 250
	current := (&Server{System: nobody{}}).Handle(t.Context(), []byte{unknown})
	for _, tc := range []struct {
		name, response string
		want           bool
	}{
		{"this version", string(current), true},
		{"the first release", "\xffremote: malformed message: method 250", true},
		{"later releases", "\xffmalformed message: method 250", true},
		{"a malformed request", "\xffmalformed message", false},
	} {
		_, err := open([]byte(tc.response))
		if got := errors.Is(unsupported(err, unknown), errors.ErrUnsupported); got != tc.want {
			t.Errorf("%s: %v is unsupported: %t, want %t", tc.name, err, got, tc.want)
		}
	}
}

package remote

import (
	"errors"
	"testing"
)

func TestVersionOfAReleaseWithoutTheMethod(t *testing.T) {
	for response, want := range map[string]bool{
		"\xffremote: malformed message: method 107": true,
		"\xffmalformed message: method 107":         true,
		"\xffmalformed message":                     false,
	} {
		_, _, err := Version(t.Context(), fixedResponse(response), 1, 0)
		if err == nil || errors.Is(err, errors.ErrUnsupported) != want {
			t.Errorf("%q: %v", response, err)
		}
	}
}

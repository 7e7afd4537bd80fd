package remote

import (
	"context"
	"errors"
	"testing"

	"github.com/latchkey-db/latchkey/system"
)

func TestVersionTellsThisBinaryFromEarlierOnes(t *testing.T) {
	s := Server{Version: func(context.Context, uint32) (uint32, bool, error) { return system.Version, true, nil }}
	for response, want := range map[string]Versions{
		string(s.Handle(t.Context(), []byte{methodVersion, 0})): {Supported: system.Version, Oldest: system.OldestVersion, Hold: true},
		string([]byte{codeOK, 17, 1}):                           {Supported: 17, Hold: true}, // release 1.3
	} {
		if got, err := Version(t.Context(), fixedResponse(response), 1, 0); err != nil || got != want {
			t.Errorf("%q: got %+v, %v, want %+v", response, got, err, want)
		}
	}
}

func TestVersionOfAReleaseWithoutTheMethod(t *testing.T) {
	for response, want := range map[string]bool{
		"\xffremote: malformed message: method 107": true,
		"\xffmalformed message: method 107":         true,
		"\xffmalformed message":                     false,
	} {
		_, err := Version(t.Context(), fixedResponse(response), 1, 0)
		if err == nil || errors.Is(err, errors.ErrUnsupported) != want {
			t.Errorf("%q: %v", response, err)
		}
	}
}

package auth

import (
	"strings"
	"testing"
)

func TestDescriptionErrorsShowNoSecret(t *testing.T) {
	for _, bad := range []string{
		"hunter2", "jwt,hunter2", "jwt,priv-key=hunter2==", "jwt,hunter2=,hunter2=", "jwt,ttl=hunter2",
		"jwt,sign-method=hunter2", "jwt,sign-method=HS256,priv-key=hunter2",
	} {
		if _, _, err := NewTokens(bad); err == nil || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%q: %v", bad, err)
		}
	}
}

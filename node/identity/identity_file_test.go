package identity

import (
	"slices"
	"testing"
)

// Kubernetes gives the server the exact bytes of the file from which a restore took the token.
func TestTokenFromWindowsMatchesItsRestore(t *testing.T) {
	const file = "\ufefftoken\r\n"
	for _, restored := range []string{"token", "\ufefftoken\r"} { // by this release, and by 1.3
		if !slices.ContainsFunc(JoinCredentials(file), func(c Credential) bool { return c.Secret == PeerSecret(restored, "") }) {
			t.Errorf("no credential for %q", restored)
		}
	}
}

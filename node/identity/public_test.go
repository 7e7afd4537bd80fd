package identity

import (
	"slices"
	"testing"

	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/node/config"
)

func TestPublicTokenStaysPublicInAnyFile(t *testing.T) {
	const example = "replace-with-a-random-secret"
	for _, token := range []string{example, example + "\n", example + "\r\n", "\ufeff" + example, "\ufeff" + example + "\r\n"} {
		secret := datadir.Secret{Peer: PeerSecret(token, "salt"), Join: PeerSecret(token, "")}
		if !config.PublicToken(token) || !slices.Contains(PublicSecrets("salt"), secret) {
			t.Errorf("%q counts as secret", token)
		}
	}
}

package api

import (
	"testing"

	"google.golang.org/grpc/metadata"

	"github.com/latchkey-db/latchkey/auth"
)

// knownToken identifies every token as its identity.
type knownToken struct {
	auth.Tokens

	id auth.Identity
}

func (k knownToken) Identify(string, uint64) (auth.Identity, bool) { return k.id, true }

// A node can know a token before it knows the user.
func TestKnownTokenIsCheckedAgainstTheStateOfItsLogin(t *testing.T) {
	behind := &auth.State{Enabled: true, Revision: 1}
	newest := &auth.State{Enabled: true, Revision: 2, Logins: 1, Users: map[string]*auth.User{"u": {Name: "u"}}}
	for token, id := range map[string]auth.Identity{
		"letters.1":               {User: "u", Revision: 1, Known: true},
		"header.claims.signature": {User: "u", Revision: 2, Known: true, Signed: true},
	} {
		n, barriers := newNode(t), 0
		n.users, n.confirming = behind, func() {
			barriers++
			n.users = newest
		}
		g := n.config(t, func(c *setup) { c.Tokens = knownToken{id: id} }).Keyspace.Gate
		for range 2 {
			users, _, err := g.Identify(metadata.NewIncomingContext(t.Context(), metadata.Pairs("token", token)))
			if err != nil || users != newest || barriers != 1 {
				t.Errorf("%s: state %+v after %d read barriers, %v", token, users, barriers, err)
			}
		}
	}
}

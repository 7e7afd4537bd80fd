//go:build integration

package node

import (
	"errors"
	"strings"
	"testing"

	"github.com/latchkey-db/latchkey/node/identity"
)

// The chart's restore Job drops the token's trailing newline, and the pods' variable keeps it.
func TestJoinWithEitherSpellingOfTheToken(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		cluster, node string
		restored      bool
	}{
		"restored without a newline": {"", "\n", true},
		"created with a newline":     {"\n", "", false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, 3, stateAuto, secretToken+tc.cluster)
			old, fresh := c.divide(1)
			if tc.restored {
				c.restore(old...)
			}
			c.start(old...)
			c.put("k", "v")
			join := func(m *machine) {
				m.flags = append(m.flags, secretToken+tc.node)
				results, _ := c.begin(m)
				check(t, <-results)
			}
			join(fresh[0])
			join(fresh[1])
			c.awaitVoters()

			// This node lists only itself. It creates a second cluster unless it recognizes its callers.
			c.stop(old[0])
			old[0].wipe()
			join(old[0])
			c.awaitVoters()
			c.holds("k", "v")
		})
	}
}

func TestOtherSpellingOfTheTokenCreatesNoSecondCluster(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3, secretToken)
	old, fresh := c.divide(1)
	c.start(old...)
	for _, m := range fresh {
		m.flags = append(m.flags, secretToken+"\n")
	}
	results, _ := c.begin(fresh...)
	for range fresh {
		if err := <-results; !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), "newline") {
			t.Errorf("a start ended with %v", err)
		}
	}
}

// Earlier releases hash the token as it is given, and must be able to form and join the same cluster.
func TestNewClusterKeepsTheSpellingOfItsToken(t *testing.T) {
	c := parsed(t, secretToken+"\n")
	if id := identity.New(c, c.InitialCluster[c.Name], ""); id.PeerSecret != identity.PeerSecret("secret\n", "") || id.PeerSecret == identity.PeerSecret("secret", "") {
		t.Error("the peer secret does not depend on the newline")
	}
}

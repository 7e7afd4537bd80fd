package member

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/latchkey-db/latchkey/internal/peer"
	"github.com/latchkey-db/latchkey/router/remote"
	"github.com/latchkey-db/latchkey/system"
)

func TestMayRaise(t *testing.T) {
	current := func(node uint64) peerVersion { return peerVersion{node: node, supported: system.Version} }
	down := func(node uint64) peerVersion { return peerVersion{node: node, err: peer.ErrUnsent} }
	for name, tc := range map[string]struct {
		versions []peerVersion
		want     bool
		refusal  string
	}{
		"all":                  {[]peerVersion{current(1), current(2), current(3)}, true, ""},
		"a dead member":        {[]peerVersion{current(1), current(2), down(3)}, true, ""},
		"dead standbys":        {[]peerVersion{current(1), current(2), down(3), down(4), down(5)}, true, ""},
		"a minority":           {[]peerVersion{current(1), down(2), down(3)}, false, ""},
		"standbys do not vote": {[]peerVersion{current(1), down(2), down(3), current(4), current(5)}, false, ""},
		"release 1.2":          {[]peerVersion{current(1), current(2), {node: 3, supported: 16}}, false, "member n3 runs"},
		"an old standby":       {[]peerVersion{current(1), current(2), current(3), {node: 4}}, false, "member n4 runs"},
		"a hold":               {[]peerVersion{current(1), {node: 2, supported: system.Version, hold: true}, current(3)}, false, "member n2 has --hold"},
	} {
		got, err := mayRaise(tc.versions, []uint64{1, 2, 3}, func(node uint64) string { return fmt.Sprint("n", node) })
		refused := errors.Is(err, ErrOldCluster) && strings.Contains(err.Error(), tc.refusal)
		if got != tc.want || refused != (tc.refusal != "") {
			t.Errorf("%s: %t, %v", name, got, err)
		}
	}
}

// startingPeer is a mesh whose peers do not serve the version call yet.
type startingPeer struct{ remote.Mesh }

func (startingPeer) Call(ctx context.Context, _ uint64, request []byte) ([]byte, error) {
	return new(remote.Server).Handle(ctx, request), nil
}

// Such a node may run release 1.2, which a rolling upgrade must tolerate, but it cannot apply a raise.
func TestStartingNodeOfAnEarlierRelease(t *testing.T) {
	if v := askVersion(t.Context(), startingPeer{}, 2); v.err != nil || v.supported != system.OldestVersion {
		t.Errorf("%+v", v)
	}
}

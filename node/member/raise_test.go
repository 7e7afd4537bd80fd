package member

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/latchkey-db/latchkey/internal/peer"
	"github.com/latchkey-db/latchkey/router/peercall"
	"github.com/latchkey-db/latchkey/system"
)

// current is the response of this binary.
func current(node uint64) peerVersion {
	return peerVersion{Supported: system.Version, Oldest: system.OldestVersion, node: node}
}

// released is the response of a release up to 1.3.
func released(node uint64, supported uint32) peerVersion {
	return peerVersion{Supported: supported, node: node}
}

func down(node uint64) peerVersion { return peerVersion{node: node, err: peer.ErrUnsent} }

func nodeName(node uint64) string { return fmt.Sprint("n", node) }

func TestMayRaise(t *testing.T) {
	holding := current(2)
	holding.Hold = true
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
		"release 1.2":          {[]peerVersion{current(1), current(2), released(3, 16)}, false, "member n3 runs"},
		"release 1.3":          {[]peerVersion{current(1), current(2), released(3, 17)}, false, "member n3 runs"},
		"an old standby":       {[]peerVersion{current(1), current(2), current(3), released(4, 0)}, false, "member n4 runs"},
		"a hold":               {[]peerVersion{current(1), holding, current(3)}, false, "member n2 has --hold"},
	} {
		got, err := mayRaise(tc.versions, []uint64{1, 2, 3}, nodeName)
		refused := errors.Is(err, ErrOldCluster) && strings.Contains(err.Error(), tc.refusal)
		if got != tc.want || refused != (tc.refusal != "") {
			t.Errorf("%s: %t, %v", name, got, err)
		}
	}
}

// A node without a stored cluster must be able to join or found one with members of the last release.
func TestExcludedPeers(t *testing.T) {
	for name, tc := range map[string]struct {
		member          peerVersion
		empty, outdated bool
	}{
		"this binary": {current(2), false, false},
		"down":        {down(2), false, false},
		"release 1.3": {released(2, 17), false, true},
		"release 1.2": {released(2, 16), true, true},
	} {
		if empty, outdated := tc.member.excludes(false), tc.member.excludes(true); empty != tc.empty || outdated != tc.outdated {
			t.Errorf("%s: excludes an empty node: %t, and one of an outdated cluster: %t", name, empty, outdated)
		}
	}
}

// startingPeer is a mesh whose peers do not serve the version call yet.
type startingPeer struct{}

func (startingPeer) Call(ctx context.Context, _ uint64, request []byte) ([]byte, error) {
	return new(peercall.Table).Handle(ctx, request), nil
}

// Such a node runs 1.2 or earlier, so the raise would stop it for good.
func TestStartingNodeOfAnEarlierRelease(t *testing.T) {
	starting := askVersion(t.Context(), startingPeer{}, 3)
	if !starting.excludes(false) {
		t.Errorf("the first check passes with %+v", starting)
	}
	if got, err := mayRaise([]peerVersion{current(1), current(2), starting}, []uint64{1, 2, 3}, nodeName); got || !errors.Is(err, ErrOldCluster) {
		t.Errorf("got %t, %v, want %v", got, err, ErrOldCluster)
	}
}

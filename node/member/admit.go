package member

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/latchkey-db/latchkey/internal/peer"
	"github.com/latchkey-db/latchkey/node/config"
	"github.com/latchkey-db/latchkey/system"
)

// The reasons for which a node cannot join automatically. The node logs them and retries.
var (
	errNotAuto   = errors.New("this member admits no node automatically; start it with --initial-cluster-state=auto, or run etcdctl member add")
	errBadEntry  = errors.New("the join request is invalid")
	errNoRepair  = errors.New("no repair of this node was admitted")
	errExcluded  = errors.New("an operator has removed this node")
	errTaken     = errors.New("another member has this node's name or peer URL")
	errNotSilent = errors.New("a member with this name or peer URL and another data directory was reachable just now; it is replaced when it stays silent")
)

// Admit makes a node with the state auto a member, and returns a state that has it. It is idempotent. It returns
// system.ErrFirstMember for an initial member that has never started, unless the cluster was restored. See docs/design/joining.md.
func (s Service) Admit(ctx context.Context, j peer.Joining) (*system.State, error) {
	action := "MemberJoin"
	if j.Repair != nil {
		action, j.Name = "MemberRepair", j.Repair.Name
	}
	if j.Name == "" && !j.Repair.IsInquiry() || len(j.Name) > system.MaxEntryName || j.DataDirID == "" || len(j.PeerURLs) == 0 {
		return nil, errBadEntry
	}
	err := s.withLatestMembers(ctx, func(state *system.State) error {
		m, known := MemberAt(state, j.PeerURLs)
		switch {
		case j.Repair != nil && j.Repair.Cluster != 0 && j.Repair.Cluster != state.Cluster.ID:
			return errOtherCluster
		case j.Repair.IsInquiry() && (m.Leaving || m.DataDirID != j.DataDirID):
			return errNoRepair
		case !known || m.Leaving:
		case m.DataDirID == j.DataDirID:
			return nil
		case m.DataDirID == "" && m.Started(): // only an initial member has its name before its directory
			if s.member.c.Identity().Salt == "" { // in a restored cluster, an empty node lacks the initial state
				return system.ErrFirstMember
			}
		case m.DataDirID == "":
			return s.JoinMember(ctx, m.PeerURLs, j.DataDirID, j.Version)
		}
		old, err := s.checkEntry(ctx, state, j)
		if err == nil && j.Repair != nil {
			err = s.checkRepair(ctx, state, old)
		}
		if err != nil {
			return err
		}
		n := system.NodeRecord{Name: j.Name, PeerURLs: j.PeerURLs, DataDirID: j.DataDirID, Version: j.Version}
		details := []slog.Attr{slog.String("remote", j.Remote), slog.Any("peer_urls", j.PeerURLs)}
		if old != 0 {
			details = append(details, slog.String("replaces", fmt.Sprintf("%x", old)))
		}
		return s.audit(ctx, action, j.Name, details, func() error { return s.EnterMember(ctx, n, old, state.Cluster.Members) })
	})
	return s.State(), err
}

// MemberAt returns the member with some peer URLs, in any spelling. An exact match comes first, because earlier
// releases let two members have spellings of one address. A replaced member has lost its URLs to its successor.
func MemberAt(state *system.State, urls []string) (system.NodeRecord, bool) {
	for _, same := range []func(a, b []string) bool{slices.Equal[[]string], config.SameURLs} {
		for _, m := range state.SortedNodes() {
			if !m.Replaced && same(m.PeerURLs, urls) {
				return m, true
			}
		}
	}
	return system.NodeRecord{}, false
}

// checkEntry checks that a node may become a new member, and returns the member that it replaces, or 0.
func (s Service) checkEntry(ctx context.Context, state *system.State, j peer.Joining) (old uint64, err error) {
	atURLs, _ := MemberAt(state, j.PeerURLs)
	switch {
	case !s.member.c.Autopilot.Admits:
		return 0, errNotAuto
	case j.Version < state.Cluster.Version:
		return 0, system.ErrOldProgram
	case state.Excludes(j.Name):
		return 0, fmt.Errorf("%w; to let it join again, run latchkey member allow %s", errExcluded, j.Name)
	}
	for _, m := range state.SortedNodes() {
		if m.Replaced || m.Name != j.Name && !config.ShareURL(m.PeerURLs, j.PeerURLs) {
			continue
		}
		if m.Name != j.Name && m.ID != atURLs.ID || old != 0 {
			return 0, fmt.Errorf("%w: %s at %v; remove that member first", errTaken, s.member.Roster.Name(m.ID), m.PeerURLs)
		}
		old = m.ID
	}
	if old == 0 {
		return 0, nil
	}
	if s.member.silence.of(old) < s.member.replaceAfter() {
		return 0, errNotSilent
	}
	if err = s.rules(ctx, state).checkQuorums(old); err != nil && state.Nodes[old].DataDirID == "" && s.member.c.Identity().Salt != "" {
		err = fmt.Errorf("%w; if they are empty, too few nodes were restored: restore all of them", err)
	}
	return old, err
}

// audit runs a change that no client has requested, and logs it in the form of the API's audit records.
func (s Service) audit(ctx context.Context, action, target string, details []slog.Attr, change func() error) error {
	began := time.Now()
	err := change()
	result := "ok"
	switch {
	case errors.Is(err, system.ErrMembersChanged): // nothing has changed, and the caller validates again
		return err
	case err != nil:
		result = err.Error()
	}
	attrs := append([]slog.Attr{slog.String("action", action), slog.String("target", target)}, details...)
	s.member.log.LogAttrs(ctx, slog.LevelInfo, "audit", append(attrs, slog.Duration("duration", time.Since(began)), slog.String("result", result))...)
	return err
}

package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/reflect/protoreflect"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/system"
	"github.com/latchkey-db/latchkey/system/preference"
)

// Bounds of the settings.
const (
	// minDeadAfter is the time, in seconds, after which a silent node counts as down.
	minDeadAfter = 5
	maxDeadAfter = 30 * 24 * 3600
	maxWindow    = 3600
	minSplitSize = 64 << 10
	// maxThreshold keeps the planner's arithmetic from overflowing.
	maxThreshold = 1 << 50
)

// GetPlacement returns the placement driver's view and plan.
func (p *placementServer) GetPlacement(ctx context.Context, _ *latchkeyv1.GetPlacementRequest) (*latchkeyv1.PlacementStatus, error) {
	return inspect(ctx, p.mounted, p.s.status)
}

func (s *Service) status(ctx context.Context) *latchkeyv1.PlacementStatus {
	return s.c.Driver.Status(ctx, catchUpElections*s.c.Election)
}

// change runs an audited change for root, with a state that is current.
func (p mounted) change(ctx context.Context, action, target string, run func() error) error {
	return p.host.Audit(ctx, action, target, func() error {
		quorate, done := p.s.whileQuorate(ctx)
		defer done()
		if err := p.host.RequireRoot(quorate); err != nil {
			return err
		}
		// A timeout here has a known outcome, unlike a later one.
		if err := p.s.c.Cluster.Sync(quorate); errors.Is(err, raft.ErrTimeout) {
			return rpctypes.ErrGRPCNoLeader
		}
		// A node that had no leader may only now have learned that auth is enabled.
		if err := p.host.RequireRoot(ctx); err != nil {
			return err
		}
		return p.status(run())
	})
}

// SetPlacement changes some of the settings.
func (p *placementServer) SetPlacement(ctx context.Context, r *latchkeyv1.SetPlacementRequest) (*latchkeyv1.PlacementStatus, error) {
	var given []string
	for m, i := r.ProtoReflect(), 0; i < m.Descriptor().Fields().Len(); i++ {
		if field := m.Descriptor().Fields().Get(i); m.Has(field) {
			given = append(given, describeField(field, m.Get(field)))
		}
	}
	if err := p.change(ctx, "SetPlacement", strings.Join(given, " "), func() error {
		if len(given) == 0 {
			return invalid("give at least one setting")
		}
		if err := checkSettings(r); err != nil {
			return err
		}
		if err := checkPreference(p.s.c.Cluster.State(), r.GetPreferredLeaders()); err != nil {
			return err
		}
		return p.s.c.Driver.Set(ctx, func(s *system.PlacementRecord) {
			if r.ReplicationFactor != nil {
				s.Factor = int(r.GetReplicationFactor())
			}
			if r.SystemVoters != nil {
				s.SystemVoters = int(r.GetSystemVoters())
			}
			update(&s.Paused, r.Paused)
			update(&s.PreferredLeaders, r.PreferredLeaders)
			update(&s.Auto, r.AutoShard)
			update(&s.DeadAfter, r.DeadAfterSeconds)
			update(&s.Window, r.WindowSeconds)
			update(&s.SplitLoad, r.SplitWritesPerSecond)
			update(&s.SplitBytes, r.SplitBytes)
		})
	}); err != nil {
		return nil, err
	}
	return p.s.status(ctx), nil
}

func describeField(field protoreflect.FieldDescriptor, value protoreflect.Value) string {
	return fmt.Sprintf("%s=%v", field.Name(), value.Interface())
}

func update[T any](setting, given *T) {
	if given != nil {
		*setting = *given
	}
}

func checkSettings(r *latchkeyv1.SetPlacementRequest) error {
	if r.GetReplicationFactor() < 0 {
		return invalid("the replication factor is negative; give the number of replicas, or 0 for every node")
	}
	for _, s := range []struct {
		name, unit         string
		value, least, most int64
	}{
		{"the time until a node is dead", "seconds", r.GetDeadAfterSeconds(), minDeadAfter, maxDeadAfter},
		{"the window", "seconds", r.GetWindowSeconds(), 1, maxWindow},
		{"the split load", "writes per second", r.GetSplitWritesPerSecond(), 1, maxThreshold},
		{"the split size", "bytes", r.GetSplitBytes(), minSplitSize, maxThreshold},
	} {
		if s.value != 0 && (s.value < s.least || s.value > s.most) {
			return invalid("%s must be between %d and %d %s, or 0 for the default", s.name, s.least, s.most, s.unit)
		}
	}
	return nil
}

// checkPreference rejects a malformed leader preference, and a new entry that matches no member.
func checkPreference(state *system.State, text string) error {
	list, err := preference.Parse(text)
	if err != nil {
		return invalid("invalid preferred leaders: %v", err)
	}
	for _, entry := range list {
		if len(state.Matching(entry)) == 0 && !slices.Contains(preference.Of(state.Placement.PreferredLeaders), entry) {
			return invalid("invalid preferred leaders: no member matches %q; latchkey placement status lists the names and zones", entry)
		}
	}
	return nil
}

// Drain starts or cancels the drain of a node.
func (p *placementServer) Drain(ctx context.Context, r *latchkeyv1.DrainRequest) (*latchkeyv1.PlacementStatus, error) {
	action := "Drain"
	if r.GetCancel() {
		action = "Undrain"
	}
	if err := p.change(ctx, action, r.GetNode(), func() error {
		node, err := findNode(p.s.c.Cluster.State(), r.GetNode())
		if err != nil {
			return err
		}
		return p.s.c.Driver.Drain(ctx, node, !r.GetCancel())
	}); err != nil {
		return nil, err
	}
	return p.s.status(ctx), nil
}

// MoveReplica moves a replica and waits for the end of the move.
func (p *placementServer) MoveReplica(r *latchkeyv1.MoveReplicaRequest, stream grpc.ServerStreamingServer[latchkeyv1.MoveProgress]) error {
	permitted, done := p.host.WhileRoot(stream)
	defer done()
	ctx := permitted.Context()
	if err := p.change(ctx, "MoveReplica", fmt.Sprintf("shard %d from %q to %q", r.GetShard(), r.GetFrom(), r.GetTo()), func() error {
		state := p.s.c.Cluster.State()
		from, err := findNode(state, r.GetFrom())
		if err != nil {
			return err
		}
		to, err := findNode(state, r.GetTo())
		if err != nil {
			return err
		}
		return p.s.c.Driver.Move(ctx, r.GetShard(), from, to, func() {
			_ = permitted.SendMsg(new(latchkeyv1.MoveProgress)) // the last message reports a failure
		})
	}); err != nil {
		return err
	}
	return permitted.SendMsg(&latchkeyv1.MoveProgress{Result: p.s.listChanged(ctx)})
}

// findNode returns the member with a name, or else with a hexadecimal ID.
func findNode(state *system.State, name string) (id uint64, _ error) {
	if name == "" {
		return 0, invalid("a node is missing; give its name or its hexadecimal member ID")
	}
	for _, n := range state.Nodes {
		if n.Name == name && id != 0 {
			return 0, invalid("several members are named %q; give a hexadecimal member ID", name)
		} else if n.Name == name {
			id = n.ID
		}
	}
	if parsed, err := strconv.ParseUint(name, 16, 64); id == 0 && err == nil {
		id = state.Nodes[parsed].ID
	}
	if id == 0 {
		return 0, notFound("no member has the name or ID %.100q", name)
	}
	return id, nil
}

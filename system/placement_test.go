package system

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/latchkey-db/latchkey/internal/format/reshardcmd"
	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/internal/raft"
)

// placedBootstrap describes a cluster of the nodes 1 to n.
func placedBootstrap(t *testing.T, n, shards, factor int) (bootstrap, error) {
	t.Helper()
	var nodes []NodeRecord
	members := make(map[uint64]uint64)
	for id := uint64(1); id <= uint64(n); id++ {
		name := fmt.Sprintf("n%d", id)
		nodes, members[id] = append(nodes, NodeRecord{ID: id, Name: name, PeerURLs: []string{name}, DataDirID: name, Version: Version}), id
	}
	var splits [][]byte
	for i := 1; i < shards; i++ {
		splits = append(splits, []byte{'a' + byte(i)})
	}
	b, err := newBootstrap(nodes, members, splits)
	if err != nil {
		t.Fatal(err)
	}
	if factor != 0 {
		err = b.place(factor, false)
	}
	return b, err
}

func placed(t *testing.T, n, shards, factor int) *system {
	t.Helper()
	b, err := placedBootstrap(t, n, shards, factor)
	if err != nil {
		t.Fatal(err)
	}
	s := newSystem(t)
	s.apply(kindBootstrap, b)
	return s
}

// try applies a command as it is, and checks its outcome. A rejected command must change nothing.
func (s *system) try(p placementCommand, want error) {
	s.t.Helper()
	before := s.m.State()
	if err := reasonOf(s.result(kindPlacement, p), placementReasons); !errors.Is(err, want) {
		s.t.Fatalf("%+v: %v, want %v", p, err, want)
	}
	if want != nil && s.m.State() != before {
		s.t.Fatalf("%+v was rejected and changed the state", p)
	}
	s.reloaded()
}

// do applies a command that was planned from the current state. If it applies, a duplicate must not.
func (s *system) do(p placementCommand, want error) {
	s.t.Helper()
	if p.Version = s.m.State().Placement.Version; p.Shard != 0 {
		p.Version = s.m.State().Shards[p.Shard].Version
	}
	if s.try(p, want); want == nil {
		s.try(p, ErrStale)
	}
}

func factor(n int) placementCommand {
	return placementCommand{Op: opSettings, Settings: PlacementRecord{Factor: n}}
}

func drain(node uint64, on bool) placementCommand {
	return placementCommand{Op: opDrain, Node: node, Draining: on}
}

func move(shard, from, to uint64) placementCommand {
	return placementCommand{Op: opMove, Shard: shard, Move: MoveRecord{From: from, To: to}}
}

func advance(shard uint64) placementCommand { return placementCommand{Op: opAdvance, Shard: shard} }
func cancel(shard uint64) placementCommand  { return placementCommand{Op: opCancel, Shard: shard} }

func (s *system) holds(shard uint64, want ...uint64) {
	s.t.Helper()
	if got := s.m.State().StoringNodes(shard); !slices.Equal(got, want) {
		s.t.Fatalf("holders of shard %d: %v, want %v", shard, got, want)
	}
}

func (s *system) member(p memberCommand, want error) {
	s.t.Helper()
	if err := reasonOf(s.result(kindMembers, p), memberReasons); !errors.Is(err, want) {
		s.t.Fatalf("%+v: %v, want %v", p, err, want)
	}
	s.reloaded()
}

func (s *system) join(id uint64, learner bool) {
	s.t.Helper()
	urls := []string{fmt.Sprint(id)}
	s.member(memberCommand{Op: opAdd, ID: id, PeerURLs: urls, Learner: learner}, nil)
	s.member(memberCommand{Op: opJoin, PeerURLs: urls, DataDirID: urls[0], Version: Version}, nil)
}

func TestFirstCopysets(t *testing.T) {
	s := placed(t, 6, 4, 3)
	s.reloaded()
	s.holds(shardmap.SystemShard, 1, 2, 3, 4, 5, 6)
	s.holds(2, 1, 2, 3)
	s.holds(3, 4, 5, 6)
	s.holds(4, 1, 2, 3)
	s.holds(5, 4, 5, 6)

	s = placed(t, 7, 7, 3)
	count := make(map[uint64]int)
	for id, h := range s.m.State().Shards {
		storing := s.m.State().StoringNodes(id)
		if len(storing) != 3 || storing[0] <= 3 && storing[2] > 3 || !maps.Equal(h.Born, h.Replicas) || !s.m.State().Initial(id) {
			t.Errorf("shard %d: %+v", id, h)
		}
		for _, node := range storing {
			count[node]++
		}
	}
	for node := uint64(1); node <= 7; node++ {
		if count[node] != 3 {
			t.Errorf("replicas by node: %v, want 3 each", count)
		}
	}
	if _, err := placedBootstrap(t, 2, 1, 3); !errors.Is(err, ErrTooFewNodes) {
		t.Errorf("a factor of 3 on two nodes: %v", err)
	}
}

// A cluster that uses no placement feature stores nothing that version 9 cannot read.
func TestNoPlacementRecordsUntilUsed(t *testing.T) {
	b, _ := placedBootstrap(t, 3, 2, 0)
	payload, err := encode(b)
	if err != nil {
		t.Fatal(err)
	}
	var old struct {
		Cluster, Map, Order any
		Nodes               []any
		Shards              []struct {
			ID, Replicas any
			NextReplica  any `json:"next_replica"`
		}
	}
	if err := decode(payload, &old); err != nil {
		t.Error(err)
	}
}

func TestMoveRecord(t *testing.T) {
	s := placed(t, 6, 2, 3)
	s.do(move(2, 1, 4), nil)
	s.holds(2, 1, 2, 3)
	s.do(move(2, 2, 5), ErrMoving)
	s.do(advance(2), nil)
	s.holds(2, 2, 3, 4)
	s.do(cancel(2), ErrBadMove)
	if state := s.m.State(); !state.Leaves(2, 1) || state.Dropped(2, 1) {
		t.Fatalf("before the removal: %+v", state.Shards[2])
	}
	s.do(advance(2), nil)
	s.do(advance(2), ErrBadMove)

	// The shard returns under a new replica ID, which a cancellation uses up.
	s.do(move(2, 4, 1), nil)
	s.do(cancel(2), nil)
	s.holds(2, 2, 3, 4)
	s.do(advance(2), nil)
	s.do(move(2, 0, 1), nil)
	s.do(advance(2), nil)
	s.holds(2, 1, 2, 3, 4)
	if state := s.m.State(); state.ReplicaOf(2, 1) != 9 || !state.Dropped(2, 1) || !state.Dropped(2, 8) || state.Dropped(2, 10) || state.Shards[2].Move.Running {
		t.Fatalf("after the return: %+v", state.Shards[2])
	}
}

// Two drivers plan to drop different replicas from one version of the record.
func TestTwoDriversDropOneReplica(t *testing.T) {
	s := placed(t, 4, 1, 0)
	s.do(move(2, 1, 0), ErrNoFactor)
	s.do(factor(3), nil)
	s.try(move(2, 1, 0), nil)
	s.try(move(2, 2, 0), ErrStale)
	s.do(advance(2), nil)
	s.do(advance(2), nil)
	s.try(move(2, 2, 0), ErrStale)
	s.do(move(2, 2, 0), ErrBadMove)
	s.holds(2, 2, 3, 4)
	s.holds(shardmap.SystemShard, 1, 2, 3, 4)
}

func TestImpossiblePlacements(t *testing.T) {
	s := placed(t, 5, 1, 3)
	s.join(6, true)
	s.member(memberCommand{Op: opAdd, ID: 7, PeerURLs: []string{"7"}}, nil)
	s.do(drain(4, true), nil)
	s.member(memberCommand{Op: opRemove, ID: 5}, nil)
	for _, to := range []uint64{2, 4, 5, 6, 7, 99} {
		s.do(move(2, 1, to), ErrBadMove)
	}
	s.do(move(2, 0, 0), ErrBadMove)
	s.do(move(2, 4, 0), ErrBadMove)
	s.do(move(9, 1, 0), ErrNoShard)
	s.do(move(shardmap.SystemShard, 1, 0), ErrNoShard)
	s.do(factor(4), ErrTooFewNodes)
	s.do(factor(-1), ErrBadFactor)
	s.do(factor(0), ErrBadFactor)
	s.do(drain(1, true), ErrTooFewNodes)
	s.do(drain(99, true), ErrNotMember)
	s.member(memberCommand{Op: opRemove, ID: 1}, ErrTooFewNodes)
	s.member(memberCommand{Op: opRemove, ID: 4}, nil)
	placed(t, 3, 1, 0).do(drain(1, true), ErrNoFactor)
}

func TestMembersUnderAFactor(t *testing.T) {
	s := placed(t, 3, 2, 3)
	s.join(4, false)
	s.join(5, false)
	s.holds(2, 1, 2, 3)
	s.holds(shardmap.SystemShard, 1, 2, 3, 4, 5)

	s.do(move(2, 1, 4), nil)
	s.member(memberCommand{Op: opRemove, ID: 4}, nil)
	if h := s.m.State().Shards[2]; !h.Move.Cancelled || h.Replicas[h.Leaving] != 4 {
		t.Fatalf("the move to a leaving node: %+v", h)
	}
	s.member(memberCommand{Op: opRemove, ID: 1}, nil)
	s.holds(3, 1, 2, 3) // until a move has replaced it
}

func TestUnsetFactor(t *testing.T) {
	s := placed(t, 4, 2, 2)
	s.do(move(2, 1, 3), nil)
	s.do(advance(2), nil)
	s.do(move(3, 3, 1), nil)
	s.do(factor(0), nil)
	s.holds(3, 1, 2, 3, 4)
	s.holds(2, 2, 3, 4)
	s.do(advance(2), nil)
	s.holds(2, 1, 2, 3, 4)
	s.join(5, false)
	s.holds(2, 1, 2, 3, 4, 5)
	if state := s.m.State(); !state.Partial() || state.Shards[2].Move.Running || state.Shards[3].Move.Running {
		t.Fatalf("%+v", state)
	}
}

// reshard applies a step of a reshard.
func (s *system) reshard(c *reshardcmd.Change) {
	s.t.Helper()
	payload, err := raft.EncodeRequest(c)
	if err != nil {
		s.t.Fatal(err)
	}
	s.command(kindReshard, payload)
	s.reloaded()
}

// start returns the Start of a plan, from the current state.
func (s *system) start(automatic bool, plan func(shardmap.Map, uint64) (shardmap.Plan, error)) *reshardcmd.Change {
	s.t.Helper()
	state := s.m.State()
	p, err := plan(state.Map, state.Cluster.NextShard)
	if err != nil {
		s.t.Fatal(err)
	}
	start := &reshardcmd.Start{
		Epoch: state.Cluster.Epoch, Members: state.Cluster.Members, Sources: p.Sources, Targets: uint64(len(p.Targets)),
		Versions: state.VersionOf(p.Sources), Automatic: automatic,
	}
	for _, piece := range p.Map {
		start.Map = append(start.Map, &reshardcmd.Piece{Start: piece.Start, Shard: piece.Shard})
	}
	return &reshardcmd.Change{Reshard: p.Targets[0], Change: &reshardcmd.Change_Start{Start: start}}
}

func splitAt(key string) func(shardmap.Map, uint64) (shardmap.Plan, error) {
	return func(m shardmap.Map, next uint64) (shardmap.Plan, error) { return m.Split([][]byte{[]byte(key)}, next) }
}

func (s *system) resharding(want bool) {
	s.t.Helper()
	if rec := s.m.State().Reshard; rec.Running != want {
		s.t.Fatalf("the reshard: %+v, want running %v", rec, want)
	}
}

func TestReshardsAndMoves(t *testing.T) {
	s := placed(t, 6, 2, 3)
	s.reshard(s.start(false, func(m shardmap.Map, next uint64) (shardmap.Plan, error) { return m.Merge([]byte("b"), next) }))
	s.resharding(false) // the sources are on different nodes

	late := s.start(false, splitAt("c"))
	s.do(move(3, 4, 1), nil)
	s.reshard(s.start(false, splitAt("c")))
	s.resharding(false)
	s.do(advance(3), nil)
	s.do(advance(3), nil)
	s.reshard(late)
	s.resharding(false)

	s.reshard(s.start(false, splitAt("c")))
	s.holds(4, 1, 5, 6)
	s.do(move(4, 1, 2), ErrNoShard)
	s.do(move(2, 1, 4), nil)
	s.join(7, false)
	s.resharding(true)
	s.do(move(3, 5, 7), nil)
	s.resharding(false)
}

func TestBordersKeepTheirOrigin(t *testing.T) {
	s := placed(t, 3, 2, 0)
	for _, split := range []struct {
		at        string
		automatic bool
	}{{"m", true}, {"t", false}, {"w", true}} {
		s.reshard(s.start(split.automatic, splitAt(split.at)))
		s.reshard(&reshardcmd.Change{Reshard: s.m.State().Reshard.ID, Change: &reshardcmd.Change_Commit{Commit: &reshardcmd.Commit{}}})
	}
	var automatic []string
	for _, r := range s.m.State().Map.Ranges() {
		if s.m.State().Shards[r.Shard].AutoSplit {
			automatic = append(automatic, string(r.Keys.Start))
		}
	}
	if !slices.Equal(automatic, []string{"m", "w"}) {
		t.Errorf("automatic borders: %q", automatic)
	}
}

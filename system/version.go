package system

import (
	"fmt"
	"slices"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// What a log says must be understood by all who apply it, or their replicas part. So a node
// stops at a kind of command, a field or a record that it does not know, and what is new is
// proposed only when all nodes know it. The cluster version, a number in the system shard's
// state, says so: it is the lowest that all nodes speak. Each announces with its start what it
// speaks, by the same log, and the announcement that leaves none behind raises the number. It is never lowered:
// what has been written stays. A node that does not speak it does not start, or stops where
// it hears of it. A new cluster starts at the version of its founders (Config.SharedVersion).
//
// A change of formats takes the next number: its kinds, fields and forms are proposed if the
// state that the proposer knows allows it. That may be older than the newest, which is safe.

const (
	// Version is the newest cluster version that this program speaks.
	Version = 16
	// firstVersion is that of a cluster whose nodes have not announced what they speak.
	firstVersion = 1

	// lowersLimit is the version from which on kindLower is proposed.
	lowersLimit = 2
	// commitsWide is the version from which on shards know transactions over several of them.
	commitsWide = 3
	// endsTogether is the version from which on leases over several shards end in such transactions.
	endsTogether = 4
	// changesMembers is the version from which on nodes are added and removed.
	changesMembers = 5
	// preparesLess is the version from which on the Prepares of such transactions take no numbers, and homes
	// that are only put to need none.
	preparesLess = 5
	// asksWithVote is the version from which on questions to the oracle say in which term the node that asks has voted.
	asksWithVote = 6
	// writesDeltas is the version from which on the states of data shards, and so their snapshots, may have deltas.
	writesDeltas = 7
	// commandsLocks is the first version whose data shards apply lock commands (internal/format/lockcmd).
	commandsLocks = 8
	// renewsInAcquires is the first version whose lock commands can renew a session.
	renewsInAcquires = 15
	// keepsMinimums is the first version whose gateways know the hold key of a queue entry.
	keepsMinimums = 15
	// changesToken is the first version whose nodes can change the cluster token.
	changesToken = 15
	// recordsCreation is the first version with ClusterRecord.Created.
	recordsCreation = 8
	// reshards is the first version that can split and merge shards (internal/format/reshardcmd).
	reshards = 9
	// places is the first version with partial replication: kindPlacement, zones and remote shards.
	places = 10
	// grantsApart is the first version whose data shards apply lockcmd.Grants.
	grantsApart = 11
	// unregisters is the first version whose data shards drop idle lease registrations.
	unregisters = 12
	// limitsTenants is the first version with tenant quotas.
	limitsTenants = 13
	// metersResponses is the first version whose holders keep a response within the room of its gateway.
	metersResponses = 13
	// batchesForwards is the first version whose leaders take several forwarded commands in one call.
	batchesForwards = 13
	// writesJournal is the first version whose data shards may have a journal, and are compared by sums.
	writesJournal = 14
	// capsVoters is the first version whose system shard can have standbys.
	capsVoters = 14
	// tracksActivity is the first version whose oracle reports which shards have had revisions.
	tracksActivity = 14
	// sharesRequests is the first version whose oracle accepts one request for several shards.
	sharesRequests = 15
)

// allows reports whether all nodes know what came with a version. Proposers ask it.
func (s *State) allows(version uint32) bool { return s.Cluster.Version >= version }

// CommitsWide reports whether all nodes know transactions over several shards.
func (s *State) CommitsWide() bool { return s.allows(commitsWide) }

// BatchesForwards reports whether all nodes take batches of forwarded commands.
func (s *State) BatchesForwards() bool { return s.allows(batchesForwards) }

// ChangesToken reports whether all nodes can change the cluster token.
func (s *State) ChangesToken() bool { return s.allows(changesToken) }

// EndsTogether reports whether all nodes know ends of leases over several shards as transactions.
func (s *State) EndsTogether() bool { return s.allows(endsTogether) }

// PreparesLess reports whether all nodes know Prepares without numbers and homes that are not prepared.
func (s *State) PreparesLess() bool { return s.allows(preparesLess) }

// WritesDeltas reports whether all nodes can read a state with deltas (internal/format/delta).
func (s *State) WritesDeltas() bool { return s.allows(writesDeltas) }

// WritesJournal reports whether all nodes can read and compare a state with a journal (docs/design/journal.md).
func (s *State) WritesJournal() bool { return s.allows(writesJournal) }

// TracksActivity reports whether the oracle on any node reports which shards have had revisions.
func (s *State) TracksActivity() bool { return s.allows(tracksActivity) }

// CommandsLocks reports whether all nodes can apply lock commands.
func (s *State) CommandsLocks() bool { return s.allows(commandsLocks) }

// RenewsInAcquires reports whether all nodes can apply a lock command that renews a session.
func (s *State) RenewsInAcquires() bool { return s.allows(renewsInAcquires) }

// KeepsMinimums reports whether all nodes support a lock's minimum hold.
func (s *State) KeepsMinimums() bool { return s.allows(keepsMinimums) }

// Reshards reports whether all nodes can split and merge shards.
func (s *State) Reshards() bool { return s.allows(reshards) }

// Places reports whether all nodes support partial replication.
func (s *State) Places() bool { return s.allows(places) }

// MetersResponses reports whether all nodes can keep a response within the room of its gateway.
func (s *State) MetersResponses() bool { return s.allows(metersResponses) }

// GrantsApart reports whether all nodes can grant leases without pairing them with the previous grant.
func (s *State) GrantsApart() bool { return s.allows(grantsApart) }

// Unregisters reports whether all nodes can drop idle lease registrations.
func (s *State) Unregisters() bool { return s.allows(unregisters) }

// checkVersion returns an error if this program does not speak the cluster version.
func (s *State) checkVersion() error {
	if s.Cluster.Version > Version {
		return fmt.Errorf("the cluster version is %d, but this binary supports at most %d: %w", s.Cluster.Version, Version, keys.ErrNewer)
	}
	return nil
}

// lowest returns the lowest version that the nodes speak but those that are left out, 0 if there are no others.
func (s *State) lowest(leftOut func(NodeRecord) bool) (all uint32) {
	first := true
	for _, n := range s.Nodes {
		if !leftOut(n) && (first || n.Version < all) {
			all, first = n.Version, false
		}
	}
	return all
}

// raiseVersion raises the cluster version to the lowest that all nodes of s speak, but those that are being removed and have never said
// what they speak: they will not take part.
func (r *run) raiseVersion(s *State) error {
	all := s.lowest(func(n NodeRecord) bool { return n.Leaving && n.Version == 0 })
	if all > s.Cluster.Version {
		migrated := slices.ContainsFunc(s.SortedNodes(), func(n NodeRecord) bool { return n.Migrated })
		if s.Cluster.Version == firstVersion && all >= recordsCreation && !migrated {
			s.Cluster.Created = all
		}
		s.Cluster.Version = all
		r.out.set(clusterKey(), s.Cluster)
	}
	return s.checkVersion()
}

package member

import (
	"context"
	"log/slog"
	"time"

	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/backup/store"
	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/internal/base/cpu"
	"github.com/latchkey-db/latchkey/internal/base/diskspace"
	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/keyspace"
	"github.com/latchkey-db/latchkey/node/keyring"
	"github.com/latchkey-db/latchkey/placement"
	"github.com/latchkey-db/latchkey/placement/vitals"
	"github.com/latchkey-db/latchkey/router"
	"github.com/latchkey-db/latchkey/shard"
)

// SilentElections is how many election timeouts a peer may be silent before its streams and their calls are
// abandoned. With the default flags that is etcd's five seconds. Failover does not wait for it.
const SilentElections = 5

// Config describes a member. Fields without a stated default are required.
type Config struct {
	// Identity returns that of the data directory, which may change until Open.
	Identity func() datadir.Identity
	// Keyring has the secrets that the member accepts from its peers.
	Keyring *keyring.Ring
	// Name, ClientURLs and Zone are announced to the cluster. PeerURLs apply if the identity lists no nodes.
	Name, Zone           string
	ClientURLs, PeerURLs []string

	// Storage has the state store, file systems, log sizes and observers of both Raft hosts. The member fills in
	// their identities, timing and transport. RaftDir returns a host's directory.
	Storage raft.HostConfig
	RaftDir func(host string) string
	// MarkJournal durably marks the data directory as one that may hold a journal (docs/design/storage.md#journal). The member
	// calls it before it starts its data replicas.
	MarkJournal func() error
	// Resolved must be deleted together with the state store.
	Resolved ResolvedFile
	// CheckSpace returns an error if a reshard's copy of that size does not fit on the disk.
	CheckSpace func(bytes uint64) error
	// Space returns the level of the free disk space.
	Space func() diskspace.Level
	// CPU is reports.Config.CPU, and may be nil.
	CPU func() cpu.Reading
	// Vitals is placement.Config.Vitals.
	Vitals func(context.Context) vitals.Report
	// Defragment is router.Config.Compactor.
	Defragment func(context.Context) error

	// Tick is Raft's unit of time. Heartbeat and Election are rounded down to multiples of it.
	Tick, Heartbeat, Election time.Duration
	// Timeout bounds a request.
	Timeout time.Duration
	// ReshardSpacing is reshard.Config.Spacing.
	ReshardSpacing time.Duration

	// Splits, Factor and FirstRevision apply if this member creates the cluster. See system.Config.
	Splits        [][]byte
	Factor        int
	FirstRevision func() int64
	// PreferredLeaders is the leader preference for a cluster that has never had one.
	PreferredLeaders string
	// Backups is the destination that the check for a rollback examines, or nil for a node without one.
	Backups store.Store
	// CrossShardWrites allows cross-shard transactions.
	CrossShardWrites bool
	// HoldVersion is system.Config.HoldVersion.
	HoldVersion bool

	// Autopilot allows membership changes without an operator.
	Autopilot Autopilot

	// Limits are the sizes of the node's budgets. Zero fields get defaults.
	Limits budget.Limits
	// Requests bounds requests and the store.
	Requests   keyspace.Limits
	Compaction Compaction

	// Tokens issues and verifies auth tokens. TokenTTL is the TTL of stored tokens; 0 for the default.
	Tokens   auth.Tokens
	TokenTTL time.Duration
	// CertificateUsers is keyspace.Config.CertificateUsers.
	CertificateUsers bool
	// Observer, if not nil, observes the data replicas.
	Observer shard.Observer
	// Fail receives an error after which the member must stop. It must end the context of the start, and not block.
	Fail func(error)
	Log  *slog.Logger

	Hooks Hooks
}

// Hooks let a simulation observe and script a member. The server sets none.
type Hooks struct {
	// ManualLeaders turns off leader balancing, fast failover and routing around slow replicas. ManualPlacement turns off the
	// placement driver.
	ManualLeaders, ManualPlacement bool
	// DirectLinks turns off the relay.
	DirectLinks bool
	// Oracle, Replicas, Group and AdoptCompaction wrap the oracle client, the router's layouts, a group whose members are
	// changed, and the adoption of a compaction.
	Oracle          func(Oracle) Oracle
	Replicas        func(router.Replicas) router.Replicas
	Group           func(placement.Group) placement.Group
	AdoptCompaction func(AdoptCompaction) AdoptCompaction
	// Reschedule wraps placement.Config.Reschedule.
	Reschedule func(func()) func()
	// Frame sees each frame of Raft messages before it takes a route, and returns the frame to send.
	Frame func(frame []byte) []byte
	// ReshardStep is reshard.Config.Stall.
	ReshardStep func(ctx context.Context, at string)
}

// Oracle is the client of the revision oracle.
type Oracle interface {
	raft.Oracle
	router.Order
}

// AdoptCompaction applies a compaction to the local shards.
type AdoptCompaction func(ctx context.Context, rev int64) error

// hooked returns v, wrapped by hook unless that is nil.
func hooked[T any](hook func(T) T, v T) T {
	if hook == nil {
		return v
	}
	return hook(v)
}

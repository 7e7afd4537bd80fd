package placement

import (
	"context"
	"log/slog"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/cpu"
	"github.com/latchkey-db/latchkey/internal/base/diskspace"
	"github.com/latchkey-db/latchkey/internal/peer"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/placement/internal/leadership"
	"github.com/latchkey-db/latchkey/placement/vitals"
	"github.com/latchkey-db/latchkey/router/peercall"
	"github.com/latchkey-db/latchkey/router/remote"
	"github.com/latchkey-db/latchkey/router/reports"
	"github.com/latchkey-db/latchkey/shard"
	"github.com/latchkey-db/latchkey/system"
)

// Config describes the member that a Service runs on. Fields without a stated default are required.
type Config struct {
	// Self is the member's ID.
	Self   uint64
	Roster Roster
	// Board holds the reports of all nodes.
	Board *reports.Board
	// LogWrites measures the writes of the member's Raft logs. DiskStuck reports whether one of them hangs.
	LogWrites *raft.LogWrites
	DiskStuck func() bool
	// Space returns the level of the free disk space.
	Space func() diskspace.Level
	// CPU is reports.Config.CPU.
	CPU func() cpu.Reading
	// SystemHostID and DataHostID return the NodeHostIDs of a node's Raft hosts.
	SystemHostID, DataHostID func(node uint64) string
	// Observer, if not nil, observes the data replicas.
	Observer shard.Observer
	// Vitals, unless nil, summarizes the node's metrics for a check. It must return when its context ends.
	Vitals func(context.Context) vitals.Report

	// Heartbeat and Election are Raft's intervals, and Timeout bounds a request.
	Heartbeat, Election, Timeout time.Duration
	// ReshardSpacing, CheckSpace and ReshardStep are Spacing, CheckSpace and Stall of reshard.Config.
	ReshardSpacing time.Duration
	CheckSpace     func(bytes uint64) error
	ReshardStep    func(ctx context.Context, at string)
	// ManualLeaders turns off leader balancing, fast failover and routing around slow replicas. ManualPlacement turns off the
	// placement driver.
	ManualLeaders, ManualPlacement bool

	// Go runs a background task. The member waits for these tasks before it calls Service.Close.
	// Once the member stops, Go returns false and does not run the task.
	Go func(task func()) (started bool)
	// Reschedule is runtime.Gosched. Its duration shows whether the process is starved of CPU.
	Reschedule func()
	// Fail receives an error after which the member must stop.
	Fail func(error)
	Log  *slog.Logger
}

// Node holds the parts of a member that exist once its replica of the system shard runs.
type Node struct {
	Network              peer.Network
	SystemHost, DataHost *raft.Host
	Cluster              *system.Cluster
	Oracle               raft.Oracle
	// Calls receives the handlers of the service's peer calls.
	Calls *peercall.Table
	// First maps replica IDs to the cluster's first nodes. It is empty on a node that joined later.
	First map[uint64]uint64
	// Leaders returns a client of the data shards on other nodes.
	Leaders func() *remote.Leaders
	// Groups returns the local replicas, including that of the system shard.
	Groups func() []Group
	// Applied asks another node for the applied index of its replica. It has its own timeout.
	Applied func(ctx context.Context, node, shardID uint64) (uint64, error)
	// Detoured reports whether the node reaches a peer only through others.
	Detoured func(node uint64) bool
	// RoundTrip is relay.Network.RoundTrip.
	RoundTrip func(node uint64) (last time.Duration, responds bool)
	// PreferredLeaders is the leader preference for a cluster that has never had one; empty for none.
	PreferredLeaders string
}

// Roster is a member's view of the cluster's nodes. It is available before the system shard's replica starts.
type Roster interface {
	leadership.Members
	// Nodes returns the IDs of all members.
	Nodes() []uint64
	// Leaving reports whether this node is being removed.
	Leaving() bool
}

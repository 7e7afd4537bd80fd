package placement

import (
	"github.com/cockroachdb/pebble/v2"

	"github.com/latchkey-db/latchkey/system"
)

// AlarmRecord has moved.
//
// Deprecated: Use system.AlarmRecord.
type AlarmRecord = system.AlarmRecord

// Cluster has moved.
//
// Deprecated: Use system.Cluster.
type Cluster = system.Cluster

// ClusterRecord has moved.
//
// Deprecated: Use system.ClusterRecord.
type ClusterRecord = system.ClusterRecord

// Config has moved.
//
// Deprecated: Use system.Config.
type Config = system.Config

// Leader has moved.
//
// Deprecated: Use system.Leader.
type Leader = system.Leader

// Machine has moved.
//
// Deprecated: Use system.Machine.
type Machine = system.Machine

// NodeRecord has moved.
//
// Deprecated: Use system.NodeRecord.
type NodeRecord = system.NodeRecord

// OrderRecord has moved.
//
// Deprecated: Use system.OrderRecord.
type OrderRecord = system.OrderRecord

// ShardRecord has moved.
//
// Deprecated: Use system.ShardRecord.
type ShardRecord = system.ShardRecord

// State has moved.
//
// Deprecated: Use system.State.
type State = system.State

// These errors have moved.
//
// Deprecated: Use those of package system.
var (
	ErrInstance  = system.ErrInstance
	ErrNotMember = system.ErrNotMember
	ErrSplits    = system.ErrSplits
	ErrTooOld    = system.ErrTooOld
)

// Version has moved.
//
// Deprecated: Use system.Version.
const Version = system.Version

// Open has moved.
//
// Deprecated: Use system.Open.
func Open(db *pebble.DB, prefix []byte) (*Machine, error) { return system.Open(db, prefix) }

// Start has moved.
//
// Deprecated: Use system.Start.
func Start(c Config) (*Cluster, error) { return system.Start(c) }

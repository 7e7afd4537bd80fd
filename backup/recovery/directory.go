package recovery

import (
	"context"
	"errors"
	"fmt"
	"math"
	"path/filepath"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	raftvfs "github.com/lni/vfs"

	"github.com/latchkey-db/latchkey/backup/restore"
	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/internal/format/shardmap"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/system"
)

// Directory is the data directory of a node that does not run.
type Directory struct {
	Path string
	// Work is a directory that is created for a copy of the state. The caller removes it with its parent.
	Work string
	// FS is the file system of both, and RaftFS that of the logs; nil is the operating system's.
	FS     vfs.FS
	RaftFS raftvfs.FS
}

// The hosts of a node.
const (
	systemHost = "system"
	dataHost   = "data"
)

// opened is a directory in use.
type opened struct {
	Directory

	dir   *datadir.Dir
	state raft.OfflineState
	logs  map[string]*raft.StoppedLog
	// replicas are those of the node, by host and shard.
	replicas map[string]map[uint64]uint64
}

// open opens a directory. Its error says how to fix the problem.
func open(ctx context.Context, d Directory, options Options, fail func(error)) (_ *opened, err error) {
	if d.FS == nil {
		d.FS = vfs.Default
	}
	if d.RaftFS == nil {
		d.RaftFS = raftvfs.Default
	}
	o := &opened{Directory: d, logs: make(map[string]*raft.StoppedLog), replicas: make(map[string]map[uint64]uint64)}
	defer func() {
		if err != nil {
			err = errors.Join(err, o.close())
		}
	}()
	if o.dir, err = datadir.OpenStopped(d.FS, d.Path); err != nil {
		return nil, err
	}
	options.report("reading %s", d.Path)
	for _, host := range []string{systemHost, dataHost} {
		log, err := raft.OpenStoppedLog(d.RaftFS, o.dir.Raft(host), options.DropDamaged)
		if err != nil {
			return nil, err
		}
		o.logs[host] = log
		if o.replicas[host], err = log.Replicas(); err != nil {
			return nil, err
		}
	}
	if err := o.openState(ctx, fail); err != nil {
		return nil, err
	}
	o.state.Applied = func(shardID, done, total uint64) error {
		options.report("applying the log of shard %d in %s: %d of %d entries", shardID, d.Path, done, total)
		return context.Cause(ctx)
	}
	return o, o.addUnlogged()
}

// memtableBytes keeps the number of tables in level 0 low.
const memtableBytes = 64 << 20

// openState opens a copy of the state. fail is called if the copy cannot be written, which Pebble would retry for ever.
func (o *opened) openState(ctx context.Context, fail func(error)) (err error) {
	copied := o.FS.PathJoin(o.Work, "state")
	if err := copyState(ctx, o.FS, o.dir.State(), copied); err != nil {
		return fmt.Errorf("copy state from %s to %s: %w", o.dir.State(), copied, err)
	}
	options := raft.StateOptions(o.FS, silent{})
	// Compactions would rewrite the linked tables. Without them, level 0 must be free to grow.
	options.DisableAutomaticCompactions, options.L0StopWritesThreshold = true, math.MaxInt
	options.MemTableSize = memtableBytes
	options.EventListener = &pebble.EventListener{
		BackgroundError: func(err error) {
			fail(fmt.Errorf("write %s: %w", copied, err))
		},
		DataCorruption: func(pebble.DataCorruptionInfo) {}, // the read returns the error; the default panics
	}
	o.state = raft.OfflineState{FS: o.FS, TempDir: o.FS.PathJoin(o.Work, "tmp")}
	if o.state.DB, err = pebble.Open(copied, options); err != nil {
		return fmt.Errorf("open state of %s: %w", o.dir.State(), err)
	}
	if id := o.dir.Identity(); id.Restore != nil {
		if err := restore.CheckLoaded(o.state.DB); err != nil {
			return fmt.Errorf("state in %s: %w", o.dir.State(), err)
		}
	}
	return nil
}

// addUnlogged adds the replicas that a damaged log no longer lists.
func (o *opened) addUnlogged() error {
	stored, err := raft.ReplicasIn(o.state.DB)
	for shardID, replicaID := range stored {
		host := dataHost
		if shardID == shardmap.SystemShard {
			host = systemHost
		}
		if _, listed := o.replicas[host][shardID]; !listed && o.logs[host].Damaged() {
			o.replicas[host][shardID] = replicaID
		}
	}
	return err
}

// close releases the directory.
func (o *opened) close() error {
	var errs []error
	if o.state.DB != nil {
		errs = append(errs, o.state.DB.Close())
	}
	for _, log := range o.logs {
		errs = append(errs, log.Close())
	}
	if o.dir != nil {
		errs = append(errs, o.dir.Close())
	}
	return errors.Join(errs...)
}

// copyState copies a state that nobody has open. Tables are immutable, so hard links to them suffice.
func copyState(ctx context.Context, fs vfs.FS, from, to string) error {
	names, err := fs.List(from)
	if err != nil {
		return err
	}
	if err := fs.MkdirAll(to, 0o700); err != nil {
		return err
	}
	for _, name := range names {
		clone := vfs.Copy
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case name == "LOCK":
			continue
		case filepath.Ext(name) == ".sst":
			clone = vfs.LinkOrCopy
		}
		if err := clone(fs, fs.PathJoin(from, name), fs.PathJoin(to, name)); err != nil {
			return err
		}
	}
	return nil
}

// replica is a directory's replica of a shard.
type replica struct {
	*raft.Offline

	of *opened
}

// replica opens the directory's replica of a shard, or returns nil if there is none that has anything.
func (o *opened) replica(host string, shardID uint64) (*replica, error) {
	id, ok := o.replicas[host][shardID]
	if !ok {
		return nil, nil
	}
	r, err := raft.OpenOffline(o.state, o.logs[host], shardID, id)
	if err != nil {
		return nil, fmt.Errorf("%s: shard %d: %w", o.Path, shardID, err)
	}
	if o.dir.Identity().Joining && r.Last().Index == 0 {
		return nil, nil // the replica has not received the cluster's initial state
	}
	return &replica{r, o}, nil
}

// systemState opens the directory's replica of the system shard, and returns its state after applying its whole log.
func (o *opened) systemState() (*replica, *system.State, error) {
	r, err := o.replica(systemHost, shardmap.SystemShard)
	if err == nil && r == nil {
		err = fmt.Errorf("%w: %s has no replica of the system shard", ErrNotCovered, o.Path)
	}
	if err != nil {
		return nil, nil, err
	}
	m, err := system.Open(o.state.DB, raft.Prefix(shardmap.SystemShard, r.Replica().ReplicaID()))
	if err == nil {
		err = r.Replay(m)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("%s: system shard: %w", o.Path, err)
	}
	return r, m.State(), nil
}

// silent is the logger of states: what matters comes as an error.
type silent struct{}

// Infof does nothing.
func (silent) Infof(string, ...any) {}

// Errorf does nothing.
func (silent) Errorf(string, ...any) {}

// Fatalf panics: the engine counts on it that it does not return.
func (silent) Fatalf(format string, args ...any) {
	panic(fmt.Sprintf(format, args...)) //nolint:forbidigo // the engine counts on it that Fatalf does not return
}

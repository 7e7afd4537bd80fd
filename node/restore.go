package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/latchkey-db/latchkey/backup/restore"
	"github.com/latchkey-db/latchkey/internal/base/diskspace"
	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/node/config"
	"github.com/latchkey-db/latchkey/node/member"
	"github.com/latchkey-db/latchkey/node/restoration"
	"github.com/latchkey-db/latchkey/node/startup"
)

// Restore creates the data directory for a node of a new cluster that starts from a backup. save writes the backup, which
// has been checked. Restore must be called for each node with the same backup and the same of; otherwise the nodes belong
// to different clusters. It reads its copy of the backup through fsys, and converts it into the tables of the node's
// state.
func Restore(c *config.Config, fsys vfs.FS, save func(io.Writer) error, of datadir.Restore) error {
	of.Splits = c.InitialSplits
	suffix := ""
	if of.FromEtcd {
		suffix = member.EtcdMarker
	}
	write, identify, err := startup.PrepareRestore(c, save, of, suffix)
	if err != nil {
		return err
	}
	return datadir.Make(fsys, c.DataDir, write, identify, func(dir *datadir.Dir) error {
		return readBackup(fsys, dir, func(r io.Reader, size int64) error {
			return tablesOf(fsys, dir).Write(r, size, tableOptions(fsys))
		})
	})
}

// ErrFewerMembers is returned if a restored node would form a cluster without some of the nodes of --initial-cluster.
var ErrFewerMembers = errors.New("this directory was restored with fewer members than --initial-cluster lists")

// checkRestoredMembers refuses the first start of a directory whose restore omitted other nodes. If all nodes were restored
// that way, each would be a cluster of its own. With the state auto, the omitted nodes join instead.
func checkRestoredMembers(c *config.Config, id *datadir.Identity) error {
	restored := max(len(id.Nodes), 1)
	if id.Restore == nil || id.Whole || c.ClusterState == config.AutoCluster || len(c.InitialCluster) <= restored {
		return nil
	}
	return fmt.Errorf("%w (%d of %d), so the others would form separate clusters that grant the same locks; "+
		"restore again on every node with this --initial-cluster, or list only the restored members in it", ErrFewerMembers, restored, len(c.InitialCluster))
}

// loadBackup creates a restored node's initial state during its first start.
func (n *Node) loadBackup(o *Options) error {
	id := n.dir.Identity()
	if id.Restore == nil {
		return nil
	}
	member.IgnoreSplits(n.log, o.Config.InitialSplits, id.Restore.Splits)
	c := *o.Config
	c.InitialSplits = id.Restore.Splits
	o.Config = &c
	if id.Whole {
		return restore.CheckLoaded(n.state)
	}
	if err := checkRestoredMembers(&c, &id); err != nil {
		return err
	}
	tables := tablesOf(o.StateFS, n.dir)
	switch err := tables.Ingest(n.state, tableOptions(o.StateFS), n.dir.Temp()); {
	case err == nil:
		return nil
	case !errors.Is(err, restore.ErrNoTables):
		n.log.Warn("cannot use the tables that the restore prepared; loading its backup instead", slog.String("error", err.Error()))
	}
	err := readBackup(o.StateFS, n.dir, func(r io.Reader, size int64) error {
		n.log.Info("loading the restored backup", slog.Int64("bytes", size))
		return restore.Load(n.state, r, size, tables.Options)
	})
	if err != nil {
		return err
	}
	return n.state.Flush()
}

// deleteSpentBackup frees the space of a loaded backup. The start waits for that only if the disk is nearly full.
func (n *Node) deleteSpentBackup(o *Options) error {
	if n.dir.Identity().Restore == nil {
		return nil
	}
	remove := func() { _ = o.StateFS.Remove(n.dir.SpentBackup()) } // after a failure, the next start deletes it
	if disk, err := o.StateFS.GetDiskUsage(n.dir.State()); err == nil && disk.AvailBytes > 2*diskspace.Reserve(disk.TotalBytes, n.stateGate.stored()) {
		n.life.Go(func(context.Context) { remove() })
	} else {
		remove()
	}
	return nil
}

// tablesOf describes the initial state of a restored directory.
func tablesOf(fsys vfs.FS, dir *datadir.Dir) *restore.Tables {
	id := dir.Identity()
	return &restore.Tables{FS: fsys, Dir: dir.Tables(), Backup: id.Salt, Options: restore.Options{
		ReplicaID: member.ReplicaIn(id), Splits: id.Restore.Splits, Omitted: id.Restore.Plan.Omitted(id.NodeID), NoQuotas: id.Restore.NoQuotas,
		Bump: id.Restore.Bump, MarkCompacted: id.Restore.MarkCompacted,
	}}
}

// tableOptions returns the options with which the prepared tables are written and verified.
func tableOptions(fsys vfs.FS) *pebble.Options {
	return stateOptions(fsys, pebbleLogger{log: slog.New(slog.DiscardHandler)}, 0)
}

// readBackup passes the backup of a restored directory to load.
func readBackup(fsys vfs.FS, dir *datadir.Dir, load func(r io.Reader, size int64) error) (err error) {
	f, err := fsys.Open(dir.Backup())
	if err != nil {
		return fmt.Errorf("open backup: %w", err)
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	info, err := f.Stat()
	if err != nil {
		return fmt.Errorf("open backup: %w", err)
	}
	if err := load(f, info.Size()); err != nil {
		return fmt.Errorf("load backup: %w", err)
	}
	return nil
}

// firstRevision returns system.Config.FirstRevision.
func (n *Node) firstRevision() func() int64 {
	return func() int64 {
		above := n.dir.Predecessor().ClockAbove // the bootstrap check sets it
		if r := n.dir.Identity().Restore; r != nil {
			above = r.ClockAbove
		}
		if above == 0 {
			return 0
		}
		rev, fromClock := restore.FirstRevision(time.Now(), above)
		if !fromClock {
			n.log.Warn("the restored revision is ahead of the clock: another restore of this backup may repeat fencing tokens unless it passes a larger --bump-revision",
				slog.Int64("revision", rev))
		}
		if rev >= restore.DigitLimit && above < restore.DigitLimit {
			n.log.Warn("the clock puts the restored revision at 10^14 or more, which clients such as Lua's cjson round; "+
				"if the clock is wrong, fix it and restore again before clients connect", slog.Int64("revision", rev))
		}
		return rev
	}
}

// measureRestore exports the age of an automatic restore. It must run before openHosts completes the directory.
func (n *Node) measureRestore(*Options) error {
	if id := n.dir.Identity(); id.Restore != nil && !id.Whole && restoration.PlanOf(id) != nil {
		if err := n.dir.SetAutoRestored(time.Now()); err != nil {
			return err
		}
	}
	at, restored := n.dir.AutoRestored()
	n.metrics.Gauge("auto_restore_age_seconds", "Time since this data directory was restored automatically; +Inf if never.", func() float64 {
		if !restored {
			return math.Inf(1)
		}
		return max(time.Since(at).Seconds(), 0)
	})
	return nil
}

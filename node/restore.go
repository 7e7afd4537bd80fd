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
func (e *env) loadBackup(s *storage) error {
	fsys, id := e.options.StateFS, s.dir.Identity()
	if id.Restore == nil {
		return nil
	}
	member.IgnoreSplits(e.log, e.flags.InitialSplits, id.Restore.Splits)
	if id.Whole {
		return restore.CheckLoaded(s.db)
	}
	if err := checkRestoredMembers(e.flags, &id); err != nil {
		return err
	}
	tables := tablesOf(fsys, s.dir)
	switch err := tables.Ingest(s.db, tableOptions(fsys), s.dir.Temp()); {
	case err == nil:
		return nil
	case !errors.Is(err, restore.ErrNoTables):
		e.log.Warn("cannot use the tables that the restore prepared; loading its backup instead", slog.String("error", err.Error()))
	}
	err := readBackup(fsys, s.dir, func(r io.Reader, size int64) error {
		e.log.Info("loading the restored backup", slog.Int64("bytes", size))
		return restore.Load(s.db, r, size, tables.Options)
	})
	if err != nil {
		return err
	}
	return s.db.Flush()
}

// initialSplits returns the split keys of a new cluster. Those of a restore override the flag.
func initialSplits(c *config.Config, id datadir.Identity) [][]byte {
	if id.Restore != nil {
		return id.Restore.Splits
	}
	return c.InitialSplits
}

// deleteSpentBackup frees the space of a loaded backup. The start waits for that only if the disk is nearly full.
func (e *env) deleteSpentBackup(s *storage) {
	if s.dir.Identity().Restore == nil {
		return
	}
	fsys := e.options.StateFS
	remove := func() { _ = fsys.Remove(s.dir.SpentBackup()) } // after a failure, the next start deletes it
	if disk, err := fsys.GetDiskUsage(s.dir.State()); err == nil && disk.AvailBytes > 2*diskspace.Reserve(disk.TotalBytes, s.gate.stored()) {
		e.life.Go(func(context.Context) { remove() })
	} else {
		remove()
	}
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

// firstRevision is system.Config.FirstRevision.
func firstRevision(dir *datadir.Dir, log *slog.Logger) int64 {
	above := dir.Predecessor().ClockAbove // the bootstrap check sets it
	if r := dir.Identity().Restore; r != nil {
		above = r.ClockAbove
	}
	if above == 0 {
		return 0
	}
	rev, fromClock := restore.FirstRevision(time.Now(), above)
	if !fromClock {
		log.Warn("the restored revision is ahead of the clock: another restore of this backup may repeat fencing tokens unless it passes a larger --bump-revision",
			slog.Int64("revision", rev))
	}
	if rev >= restore.DigitLimit && above < restore.DigitLimit {
		log.Warn("the clock puts the restored revision at 10^14 or more, which clients such as Lua's cjson round; "+
			"if the clock is wrong, fix it and restore again before clients connect", slog.Int64("revision", rev))
	}
	return rev
}

// measureRestore exports the age of an automatic restore. It must run before the directory is complete.
func (e *env) measureRestore(dir *datadir.Dir) error {
	if id := dir.Identity(); id.Restore != nil && !id.Whole && restoration.PlanOf(id) != nil {
		if err := dir.SetAutoRestored(time.Now()); err != nil {
			return err
		}
	}
	at, restored := dir.AutoRestored()
	e.metrics.Gauge("auto_restore_age_seconds", "Time since this data directory was restored automatically; +Inf if never.", func() float64 {
		if !restored {
			return math.Inf(1)
		}
		return max(time.Since(at).Seconds(), 0)
	})
	return nil
}

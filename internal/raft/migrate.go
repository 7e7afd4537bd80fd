package raft

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	_ "unsafe" // for go:linkname

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"
	raftvfs "github.com/lni/vfs"

	"github.com/latchkey-db/latchkey/internal/raft/raftlog"
	"github.com/latchkey-db/latchkey/internal/raft/walcheck"
)

// In data directory format 1 a host's directory was dragonboat's, with the log in its Pebble stores:
//
//	dragonboat.ds, NODEHOST.ID
//	<host name>/<deployment>/logdb-N           the log
//	<host name>/<deployment>/snapshot-part-N   snapshots
const pebbleLogPrefix = "logdb-"

// openPebbleLog opens dragonboat's own log store, which it does not export.
//
//go:linkname openPebbleLog github.com/lni/dragonboat/v4/internal/logdb.NewDefaultLogDB
func openPebbleLog(c config.NodeHostConfig, busy config.LogDBCallback, dirs, walDirs []string) (raftio.ILogDB, error)

// MigrateHost converts a host's directory of format 1 into the new directory to, which the caller
// syncs. The original stays usable by the release that wrote it.
func MigrateHost(from, to string, log *slog.Logger) (err error) {
	setRaftLogger(log, nil)
	fsys, dir := raftvfs.Default, filepath.Join(to, dragonboatDir)
	stores, err := copyAllButLog(from, dir)
	if err != nil {
		return err
	}
	owner, err := readOwner(fsys, from)
	if err != nil {
		return fmt.Errorf("read %s in %s: %w; %s", logOwner, from, err, remedy)
	}
	if len(stores) == 0 || uint64(len(stores)) != owner.LogdbShardCount {
		return fmt.Errorf("%w: %s has %d of %d log stores; %s", ErrDisagree, from, len(stores), owner.LogdbShardCount, remedy)
	}
	for _, store := range stores {
		if err := walcheck.Store(fsys, store); err != nil {
			return fmt.Errorf("%w; %s", err, remedy)
		}
	}
	expert := config.ExpertConfig{FS: fsys, LogDB: logConfig(owner.LogdbShardCount), Engine: config.EngineConfig{ExecShards: owner.StepWorkerCount}}
	dirs := []string{filepath.Dir(stores[0])}
	old, err := openPebbleLog(config.NodeHostConfig{Expert: expert}, nil, dirs, dirs)
	if err != nil {
		return fmt.Errorf("open log in %s: %w; %s", from, err, remedy)
	}
	defer func() { err = errors.Join(err, old.Close()) }()
	converted, err := raftlog.Open(raftlog.Options{FS: fsys, Dir: filepath.Join(to, logDir)})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, converted.Close()) }()
	replicas, err := old.ListNodeInfo()
	if err != nil {
		return err
	}
	for _, r := range replicas {
		if err := copyReplicaLog(old, converted, r.ShardID, r.ReplicaID); err != nil {
			return fmt.Errorf("convert log of shard %d in %s: %w", r.ShardID, from, err)
		}
	}
	owner.LogdbType, owner.BinVer = converted.Name(), converted.BinaryFormat()
	return writeOwner(fsys, dir, owner)
}

// copyAllButLog copies a directory tree except for the log stores, whose paths it returns.
func copyAllButLog(from, to string) (stores []string, err error) {
	err = fs.WalkDir(os.DirFS(from), ".", func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case !entry.IsDir():
			return vfs.Copy(vfs.Default, filepath.Join(from, path), filepath.Join(to, path))
		case strings.Count(path, "/") == 2 && strings.HasPrefix(entry.Name(), pebbleLogPrefix):
			stores = append(stores, filepath.Join(from, path))
			return fs.SkipDir
		}
		return os.MkdirAll(filepath.Join(to, path), 0o700)
	})
	return stores, err
}

// copyReplicaLog copies a replica's bootstrap record, newest snapshot record, Raft state, and the
// entries after the snapshot.
func copyReplicaLog(from, to raftio.ILogDB, shardID, replicaID uint64) error {
	bootstrap, err := from.GetBootstrapInfo(shardID, replicaID)
	if err != nil {
		return err
	}
	if err := to.SaveBootstrapInfo(shardID, replicaID, bootstrap); err != nil {
		return err
	}
	end, err := readLogEnd(from, shardID, replicaID)
	if err != nil {
		return err
	}
	rs, err := from.ReadRaftState(shardID, replicaID, end.snapshot.Index)
	if err != nil && !errors.Is(err, raftio.ErrNoSavedLog) {
		return err
	}
	if err := to.SaveRaftState([]raftpb.Update{{ShardID: shardID, ReplicaID: replicaID, State: rs.State, Snapshot: end.snapshot}}, 1); err != nil {
		return err
	}
	for index := end.snapshot.Index + 1; index <= end.last; {
		entries, _, err := from.IterateEntries(nil, 0, shardID, replicaID, index, end.last+1, replayBytes)
		if err != nil {
			return err
		}
		if len(entries) == 0 || entries[0].Index != index {
			return fmt.Errorf("%w: entry %d is missing; %s", raftlog.ErrDamaged, index, remedy)
		}
		if err := to.SaveRaftState([]raftpb.Update{{ShardID: shardID, ReplicaID: replicaID, EntriesToSave: entries}}, 1); err != nil {
			return err
		}
		index += uint64(len(entries))
	}
	return nil
}

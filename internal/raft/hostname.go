package raft

import (
	"bytes"
	"crypto/md5"
	"errors"
	"fmt"
	"io"
	"io/fs"

	"github.com/lni/dragonboat/v4/raftpb"
	raftvfs "github.com/lni/vfs"

	"github.com/latchkey-db/latchkey/internal/base/fsync"
)

// logOwner is the file in which dragonboat records which host owns a log.
const logOwner = "dragonboat.ds"

// hostIDFile is the file in which dragonboat keeps the NodeHostID.
const hostIDFile = "NODEHOST.ID"

var (
	// errManyHosts is returned for a log directory that holds the logs of several hosts.
	errManyHosts = errors.New("the directory holds the logs of several hosts")
	// ErrBadFile is returned if one of dragonboat's identity files is damaged.
	ErrBadFile = errors.New("the file is damaged")
)

// nameHost adapts dragonboat's directory dir to the host name host. Dragonboat uses that name in a path, and rejects a
// directory created under another. But no data depends on the name, and containers get a new one at each start.
//
// nameHost first clears the recorded name, which makes dragonboat accept any, and then renames the subdirectory. After
// a crash in between, the next start finishes the job.
func nameHost(fsys raftvfs.FS, dir, host string) error {
	names, err := fsys.List(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("list %s: %w", dir, err)
	}
	old := ""
	for _, name := range names {
		info, err := fsys.Stat(fsys.PathJoin(dir, name))
		switch {
		case err != nil:
			return fmt.Errorf("look at %s: %w", fsys.PathJoin(dir, name), err)
		case !info.IsDir():
		case old != "":
			return fmt.Errorf("%w: %q and %q below %s; keep the one that was in use and move the other away", errManyHosts, old, name, dir)
		default:
			old = name
		}
	}
	if old == "" || old == host {
		return nil
	}
	if err := writeHost(fsys, dir, ""); err != nil {
		return fmt.Errorf("rewrite %s: %w", fsys.PathJoin(dir, logOwner), err)
	}
	if err := fsys.Rename(fsys.PathJoin(dir, old), fsys.PathJoin(dir, host)); err != nil {
		return fmt.Errorf("name log after host: %w", err)
	}
	if err := fsync.Dir(fsys, dir); err != nil {
		return fmt.Errorf("sync %s: %w", dir, err)
	}
	return nil
}

// writeHost replaces the host's name in the owner file.
func writeHost(fsys raftvfs.FS, dir, host string) error {
	owner, err := readOwner(fsys, dir)
	if err != nil || owner.Hostname == host {
		return err
	}
	owner.Hostname = host
	return writeOwner(fsys, dir, owner)
}

// readFlagFile verifies and returns the content of a dragonboat flag file, which starts with the last half of an MD5 sum.
func readFlagFile(fsys raftvfs.FS, path string) ([]byte, error) {
	f, err := fsys.Open(path)
	if err != nil {
		return nil, err
	}
	b, err := io.ReadAll(f)
	if err = errors.Join(err, f.Close()); err != nil {
		return nil, err
	}
	if len(b) < md5.Size/2 || !bytes.Equal(b[:md5.Size/2], ownerSum(b[md5.Size/2:])) {
		return nil, ErrBadFile
	}
	return b[md5.Size/2:], nil
}

// checkFlagFiles refuses damaged flag files in a host's directory. Dragonboat would fail without an error.
func checkFlagFiles(fsys raftvfs.FS, dir string) error {
	for _, name := range []string{logOwner, hostIDFile} {
		path := fsys.PathJoin(dir, name)
		if _, err := readFlagFile(fsys, path); errors.Is(err, ErrBadFile) {
			return fmt.Errorf("read %s: %w; %s", path, err, remedy)
		}
	}
	return nil
}

// readOwner reads the owner file.
func readOwner(fsys raftvfs.FS, dir string) (owner raftpb.RaftDataStatus, err error) {
	b, err := readFlagFile(fsys, fsys.PathJoin(dir, logOwner))
	if err != nil {
		return owner, err
	}
	if err := owner.Unmarshal(b); err != nil {
		return owner, fmt.Errorf("%w: %w", ErrBadFile, err)
	}
	return owner, nil
}

func writeOwner(fsys raftvfs.FS, dir string, owner raftpb.RaftDataStatus) error {
	content, err := owner.Marshal()
	if err != nil {
		return err
	}
	return replaceFile(fsys, dir, logOwner, append(ownerSum(content), content...))
}

func ownerSum(content []byte) []byte {
	sum := md5.Sum(content)
	return sum[md5.Size/2:]
}

// replaceFile replaces a file atomically and durably.
func replaceFile(fsys raftvfs.FS, dir, name string, content []byte) error {
	path := fsys.PathJoin(dir, name)
	f, err := fsys.Create(path + ".new")
	if err != nil {
		return err
	}
	_, err = f.Write(content)
	if err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return err
	}
	if err := fsys.Rename(path+".new", path); err != nil {
		return err
	}
	return fsync.Dir(fsys, dir)
}

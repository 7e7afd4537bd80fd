// Package datadir owns a data directory's metadata: its node's identity, and the
// settings that are fixed at the first start.
//
//	LOCK          held while a process uses the directory
//	node.json     the identity, written whole or not at all
//	raft/         the Raft logs, one directory a host
//	state/        the state of all replicas
//	tmp/          files that no restart keeps
//	restore/      the backup that the node begins with and its tables, until the first start
//	predecessor.json  evidence of an earlier cluster, until the node has one
//	repair.json   the state of automatic repairs
//	auto-restored the time of an automatic restore
//	damaged/      the data that repairs have set aside
//	*/INSTANCE    the marker that ties raft/ and state/ to node.json
//
// The logs and the state share one fate: a replica whose log was lost may have
// voted, and one whose state was lost may have acknowledged. A directory whose
// parts don't belong together is refused.
package datadir

import (
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"sync"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/latchkey-db/latchkey/internal/base/fsync"
)

// A directory has the lowest format that describes it, so that earlier releases open it if they can.
const (
	// firstFormat kept the Raft logs in dragonboat's store. It is migrated at startup.
	firstFormat = 1
	// Format is that of a cluster's initial member.
	Format = 2
	// laterFormat is that of a node that joined, or that has a backup to load.
	laterFormat = 3
	// migratedFormat is that of a node that was migrated, or restored with a revision from the clock.
	migratedFormat = 4
	// checkingFormat is that of a node with Identity.Listed or Objectors. Earlier releases would create a cluster with it.
	// A node that was restored with a Plan, or has a Successor, has it too.
	checkingFormat = 5
	// journalFormat is that of a node with Identity.Journal. Earlier releases cannot read the locks in a journal.
	journalFormat = 6
	// cappedFormat is that of a node that was restored with a cap on system voters or a leader preference.
	// A node with Identity.TokenChanges has it too.
	cappedFormat = 7
)

const (
	lockFile     = "LOCK"
	identityFile = "node.json"
	markerFile   = "INSTANCE"
	raftDir      = "raft"
	stateDir     = "state"
	newSuffix    = ".new" // of a file that is to replace another
	// lostAndFound is in the root of a fresh ext4 volume.
	lostAndFound = "lost+found"
)

// Lost is the advice for a node whose data cannot be recovered.
const Lost = "or replace the node: remove the member, add it again, and start it with an empty " +
	"directory (etcdctl member remove, member add; see docs/operate/membership.md)"

var (
	// ErrInUse is returned when another process uses the directory.
	ErrInUse = errors.New("data directory is in use by another process")
	// ErrLogShards is returned if the requested number of log shards differs from the one that the directory was created
	// with.
	ErrLogShards = errors.New("number of log shards changed")
	// ErrTorn is returned when the parts of the directory don't belong together.
	ErrTorn = errors.New("data directory is incomplete")
	// ErrEtcd is returned instead of creating a node if etcd's data is present.
	ErrEtcd = errors.New("data directory belongs to etcd")
	// ErrFormat is returned for a directory that this program can't read.
	ErrFormat = errors.New("data directory has an unknown format")
	// ErrNothing is returned by OpenStopped if the directory has no node that has been a member of a cluster.
	ErrNothing = errors.New("data directory contains no cluster data")
)

// Identity holds the settings that were fixed at the first start.
type Identity struct {
	// Format is the version of the layout.
	Format int `json:"format"`
	// NodeID is the node's id in its cluster.
	NodeID uint64 `json:"node_id,string"`
	// DeploymentID keeps clusters apart that reach each other by mistake.
	DeploymentID uint64 `json:"deployment_id,string"`
	// PeerSecret is the secret with which the cluster's nodes authenticate each other, in hex.
	PeerSecret string `json:"peer_secret"`
	// JoinSecret is the secret with which joining nodes authenticate, in hex. They know only the cluster token, from which
	// PeerSecret is derived together with Salt. Both fields may be empty.
	JoinSecret string `json:"join_secret,omitempty"`
	Salt       string `json:"salt,omitempty"`
	// TokenChanges and the two secrets are the Keyring.
	TokenChanges TokenChanges `json:"token_changes,omitzero"`
	// Nodes are the cluster's initial members in ID order, or the members at the time this node joined. They include this
	// node. An empty list means this node alone.
	Nodes []Member `json:"nodes,omitempty"`
	// LogShards is the number of workers that write the data shards' Raft log.
	LogShards uint64 `json:"log_shards"`
	// DataDirID is the data directory ID, which is random.
	DataDirID string `json:"instance"`
	// Replica is the replica ID, in every shard, of a node that joined an existing cluster. It is 0 for an initial member.
	Replica uint64 `json:"replica,omitempty"`
	// Restore describes the backup that the node starts from, or is nil.
	Restore *Restore `json:"restore,omitempty"`
	// Joining says that the node joins, or has joined, an existing cluster. Until Whole is set, only DataDirID is final.
	Joining bool `json:"joining,omitempty"`
	// ChecksAddresses says that the cluster was created with the peer address check, and so enforces it by default.
	ChecksAddresses bool `json:"checks_addresses,omitempty"`
	// Migrated says that the directory once had format 1.
	Migrated bool `json:"migrated,omitempty"`
	// Objectors are the listed peers that have refused to let this node create a cluster. They outlast a
	// restart, until the node joins or Whole is set.
	Objectors []uint64 `json:"objectors,omitempty"`
	// Listed says that the node began the bootstrap check with Nodes. Until Whole is set, only another list
	// of several nodes or a join replaces the identity.
	Listed bool `json:"listed,omitempty"`
	// Successor is set after a node with the state auto has learned of its removal. It is the data directory ID under
	// which the node asks to join again.
	Successor string `json:"successor,omitempty"`
	// Journal says that the state or a received snapshot may hold a journal of short-lived keys.
	Journal bool `json:"journal,omitempty"`
	// Whole is set once the first start has created all files. Until then nothing in the directory is worth keeping.
	Whole bool `json:"whole"`
}

// format is the version that a directory has with this identity.
func (id *Identity) format() int {
	if id.Restore.hasNewSettings() || !id.TokenChanges.IsZero() {
		return cappedFormat
	}
	if id.Journal {
		return journalFormat
	}
	if id.Listed || len(id.Objectors) > 0 || id.Successor != "" || id.Restore.planned() {
		return checkingFormat
	}
	if id.Migrated || id.Restore != nil && id.Restore.ClockAbove > 0 {
		return migratedFormat
	}
	if id.Restore != nil && !id.Whole || id.Joining {
		return laterFormat
	}
	return Format
}

// decided reports whether the directory was initialized or restored.
func (id *Identity) decided() bool { return id.Whole || id.Restore != nil }

// admitted reports whether a cluster has admitted this data directory.
func (id *Identity) admitted() bool { return id.Joining && id.NodeID != 0 }

// Member is one of a cluster's initial members.
type Member struct {
	ID   uint64 `json:"id,string"`
	Name string `json:"name"`
	// PeerURLs are its initial peer URLs.
	PeerURLs []string `json:"peer_urls"`
}

// Config configures Open.
type Config struct {
	// FS is the file system and Path the directory there.
	FS   vfs.FS
	Path string
	// New is the identity for a new directory. Open fills in Format, DataDirID and Whole.
	New Identity
	// Join, unless nil, returns the identity for a new directory whose node joins an existing cluster. It receives the
	// data directory ID, which is stored first, so that an interrupted first start retries with the same ID.
	Join func(dataDirID string) (Identity, error)
	// KeepDataDirID keeps the data directory ID of an unfinished first start, which may have asked to join with it.
	KeepDataDirID bool
	// Repair, unless nil, is called after the directory is locked and before it is checked.
	Repair func(*Repairs) error
	// Migrate is called for a directory of format 1.
	Migrate Migration
	// Former, unless empty, is the directory in which etcd would have kept this node's data. Open creates no node if
	// Former or Path holds etcd's data.
	Former string
	// LogShards, unless 0, was asked for explicitly.
	LogShards uint64
}

// Dir is a data directory in use.
type Dir struct {
	fs   vfs.FS
	path string
	// mu protects id in Identity, MarkJournal and StoreKeyring, which are called while replicas run.
	mu sync.Mutex
	id Identity
	// checked says that node.json had a checksum when it was read.
	checked bool
	lock    io.Closer

	predecessor Predecessor
}

// Open locks and opens the directory, and creates it if necessary.
func Open(c Config) (*Dir, error) {
	if err := refuseEtcd(c); err != nil {
		return nil, err
	}
	if err := makeDurably(c.FS, c.Path); err != nil {
		return nil, fmt.Errorf("create data directory: %w", err)
	}
	lock, err := c.FS.Lock(c.FS.PathJoin(c.Path, lockFile))
	if err != nil {
		return nil, lockError(c.Path, err)
	}
	d := &Dir{fs: c.FS, path: c.Path, lock: lock}
	d.restrictIdentity()
	if err := d.open(c); err != nil {
		return nil, errors.Join(err, lock.Close())
	}
	return d, nil
}

// lockError explains why the directory cannot be locked: another process holds the lock, the file cannot be created, or
// the file system has no locks.
func lockError(path string, err error) error {
	var (
		file  *fs.PathError
		errno syscall.Errno
	)
	switch {
	case errors.Is(err, fs.ErrPermission) && errors.As(err, &file), errors.Is(err, syscall.EROFS):
		return fmt.Errorf("lock data directory %s: %w; the node's user needs write access to it", path, err)
	case errors.As(err, &file), errors.As(err, &errno) && errno != syscall.EAGAIN && errno != syscall.EACCES:
		return fmt.Errorf("lock data directory %s: %w", path, err)
	}
	return fmt.Errorf("%w: %s (%w)", ErrInUse, path, err)
}

// makeDurably creates a directory and its parents so that they survive a power failure.
func makeDurably(fsys vfs.FS, path string) error {
	var parents []string
	for dir := path; ; {
		_, err := fsys.Stat(dir)
		parent := fsys.PathDir(dir)
		if err == nil || parent == dir {
			break
		}
		if !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		parents = append(parents, parent)
		dir = parent
	}
	if err := fsys.MkdirAll(path, 0o700); err != nil {
		return err
	}
	for _, dir := range parents {
		if err := fsync.Dir(fsys, dir); err != nil {
			return err
		}
	}
	return nil
}

func (d *Dir) open(c Config) error {
	if err := repair(c); err != nil {
		return err
	}
	found, err := d.read()
	if err != nil {
		return err
	}
	if err := d.refuseUnfit(c, found); err != nil {
		return err
	}
	if err := d.syncInherited(); err != nil {
		return fmt.Errorf("sync data directory %s: %w", d.path, err)
	}
	if err := d.settleStaged(); err != nil {
		return err
	}
	if d.id.Whole {
		if err := d.migrate(c.Migrate); err != nil {
			return fmt.Errorf("migrate %s from format 1: %w", d.path, err)
		}
		err = errors.Join(d.checkMarkers(), d.removeBackup())
	} else {
		err = d.begin(c)
	}
	if err != nil {
		return err
	}
	return errors.Join(d.readPredecessor(), d.emptyTemp())
}

// emptyTemp removes the temporary files of an earlier process.
func (d *Dir) emptyTemp() error {
	err := d.fs.RemoveAll(d.Temp())
	if err == nil || errors.Is(err, fs.ErrNotExist) {
		err = d.fs.MkdirAll(d.Temp(), 0o700)
	}
	if err != nil {
		return fmt.Errorf("empty %s: %w", d.Temp(), err)
	}
	return nil
}

// read loads the identity and reports whether there is one.
func (d *Dir) read() (bool, error) {
	b, err := d.readFile(d.fs.PathJoin(d.path, identityFile))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("read identity: %w", err)
	}
	if d.id, d.checked, err = decodeIdentity(b); err != nil {
		return false, fmt.Errorf("%w: %s is damaged: %w; put an intact copy back, %s", ErrTorn, d.fs.PathJoin(d.path, identityFile), err, Lost)
	}
	return true, nil
}

// refuseParts rejects data without an identity, because its owner is unknown.
func (d *Dir) refuseParts() error {
	for _, part := range []string{raftDir, stateDir} {
		if _, err := d.fs.Stat(d.fs.PathJoin(d.path, part)); err == nil {
			return fmt.Errorf("%w: %s has a directory %s but no %s; put the file back, %s",
				ErrTorn, d.path, part, identityFile, Lost)
		}
	}
	restore := d.fs.PathJoin(d.path, restoreDir)
	if _, err := d.fs.Stat(restore); err == nil && !isDataDir(d.fs, restore) {
		return fmt.Errorf("%w: %s %s", ErrTorn, d.path, unfinishedRestore)
	}
	return nil
}

// create generates a data directory ID and writes the identity, replacing that of an interrupted first start. A restored
// or admitted node keeps its identity, whatever c says.
func (d *Dir) create(c Config) error {
	_, err := d.fs.Stat(d.Backup())
	switch {
	case d.id.Restore != nil:
		c.New = d.id
	case err == nil:
		return fmt.Errorf("%w: %s holds a backup, but %s no longer refers to it; restore %s into a new directory",
			ErrTorn, d.path, identityFile, d.Backup())
	case c.Join != nil:
		return d.join(c)
	case d.id.admitted():
		return nil
	case d.id.Listed && len(c.New.Nodes) <= 1: // a restart without the cluster flags must not create a cluster of one
		c.New = d.id
	}
	dataDirID, err := newDataDirID()
	if err != nil {
		return err
	}
	if c.KeepDataDirID && d.id.DataDirID != "" {
		dataDirID = d.id.DataDirID
	}
	c.New.Objectors, c.New.Listed = d.id.Objectors, d.id.Listed
	return d.become(c, c.New, dataDirID)
}

// newDataDirID generates a random data directory ID.
func newDataDirID() (string, error) {
	var seed [16]byte
	if _, err := rand.Read(seed[:]); err != nil {
		return "", fmt.Errorf("draw instance: %w", err)
	}
	return hex.EncodeToString(seed[:]), nil
}

// join stores a data directory ID, unless an earlier attempt has, and then the identity that the cluster assigns to the
// node.
func (d *Dir) join(c Config) error {
	dataDirID := d.id.DataDirID
	if !d.id.Joining {
		var err error
		if dataDirID, err = newDataDirID(); err != nil {
			return err
		}
		d.id = Identity{DataDirID: dataDirID, Joining: true, Objectors: d.id.Objectors}
		if err := d.write(); err != nil {
			return err
		}
	}
	id, err := c.Join(dataDirID)
	if err != nil {
		return err
	}
	id.Joining = true
	return d.become(c, id, dataDirID)
}

// become writes an identity.
func (d *Dir) become(c Config, id Identity, dataDirID string) error {
	d.id = id
	d.id.DataDirID, d.id.Whole = dataDirID, false
	if c.LogShards != 0 {
		d.id.LogShards = c.LogShards
	}
	return d.write()
}

func (d *Dir) check(c Config) error {
	switch {
	case d.id.Format < firstFormat:
		return fmt.Errorf("%w: %s in %s names none", ErrFormat, identityFile, d.path)
	case d.id.Format > d.id.format():
		return fmt.Errorf("%w: %d, this version reads %d: %s was created by a later version; run that version", ErrFormat, d.id.Format, d.id.format(), d.path)
	case !d.id.Whole: // nothing in it is final yet
	case c.LogShards != 0 && c.LogShards != d.id.LogShards:
		return fmt.Errorf("%w: %s was created with %d, but --log-shards is %d", ErrLogShards, d.path, d.id.LogShards, c.LogShards)
	}
	return nil
}

// begin creates the identity and the subdirectories with their markers. It removes the leftovers of an interrupted first
// start: the log files may be torn, and the node has not served from them.
func (d *Dir) begin(c Config) error {
	if err := d.create(c); err != nil {
		return err
	}
	for _, part := range []string{raftDir, stateDir} {
		if err := d.makePart(d.fs.PathJoin(d.path, part)); err != nil {
			return err
		}
	}
	// Sync the subdirectories before the identity says that they exist. A crash could otherwise keep either change without
	// the other.
	if err := fsync.Dir(d.fs, d.path); err != nil {
		return fmt.Errorf("create subdirectories of %s: %w", d.path, err)
	}
	return nil
}

// makePart creates a directory that holds only the marker.
func (d *Dir) makePart(dir string) error {
	if err := d.fs.RemoveAll(dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("empty %s: %w", dir, err)
	}
	if err := d.fs.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("make %s: %w", dir, err)
	}
	if err := d.writeFile(dir, markerFile, []byte(d.id.DataDirID)); err != nil {
		return fmt.Errorf("mark %s: %w", dir, err)
	}
	return nil
}

// Finish says that all files have been made, and adds the checksum that an earlier release omitted. It is
// called before the node serves.
func (d *Dir) Finish() error {
	if d.id.Whole && d.checked {
		return nil
	}
	d.id.Whole, d.id.Listed, d.id.Objectors = true, false, nil
	if err := d.write(); err != nil {
		return err
	}
	return d.removeBackup()
}

func (d *Dir) checkMarkers() error {
	for _, part := range []string{raftDir, stateDir} {
		dir := d.fs.PathJoin(d.path, part)
		b, err := d.readFile(d.fs.PathJoin(dir, markerFile))
		switch {
		case errors.Is(err, fs.ErrNotExist):
			return fmt.Errorf("%w: %s is missing or empty, or lacks the file %s; put it back, %s", ErrTorn, dir, markerFile, Lost)
		case err != nil:
			return fmt.Errorf("read marker: %w", err)
		case string(b) != d.id.DataDirID:
			return fmt.Errorf("%w: %s belongs to another data directory, or its file %s is damaged; put the right one back, %s",
				ErrTorn, dir, markerFile, Lost)
		}
	}
	return nil
}

func (d *Dir) write() error {
	d.id.Format = d.id.format()
	b, err := d.id.encode()
	if err == nil {
		err = d.writeFile(d.path, identityFile, b)
	}
	if err != nil {
		return fmt.Errorf("write identity: %w", err)
	}
	return nil
}

// writeFile replaces a file, durably and as a whole.
func (d *Dir) writeFile(dir, name string, content []byte) error {
	path := d.fs.PathJoin(dir, name)
	f, err := d.fs.Create(path+newSuffix, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	restrict(f)
	_, err = f.Write(content)
	if err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return err
	}
	if err := d.fs.Rename(path+newSuffix, path); err != nil {
		return err
	}
	return fsync.Dir(d.fs, dir)
}

func (d *Dir) readFile(path string) ([]byte, error) {
	f, err := d.fs.Open(path)
	if err != nil {
		return nil, err
	}
	b, err := io.ReadAll(f)
	return b, errors.Join(err, f.Close())
}

// Identity returns the node's identity.
func (d *Dir) Identity() Identity {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.id
}

// Raft returns the directory of the Raft log of the host called name.
func (d *Dir) Raft(name string) string { return d.fs.PathJoin(d.path, raftDir, name) }

// State returns the directory of the state.
func (d *Dir) State() string { return d.fs.PathJoin(d.path, stateDir, "db") }

// Resolved returns the file with the resolved revisions of idle shards.
func (d *Dir) Resolved() string { return d.fs.PathJoin(d.path, stateDir, "resolved") }

// Temp returns the directory for files that are not kept over a restart.
func (d *Dir) Temp() string { return d.fs.PathJoin(d.path, "tmp") }

// Close lets another process use the directory.
func (d *Dir) Close() error { return d.lock.Close() }

// HasNode reports whether a directory was initialized or restored, and so determines its node's identity.
func HasNode(path string) bool {
	d := &Dir{fs: vfs.Default, path: path}
	_, err := d.read()
	return err == nil && d.id.decided()
}

package node

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/node/config"
	"github.com/latchkey-db/latchkey/node/join"
)

// The permissions that checkAccess tests, as in access(2).
const (
	mayRead   = 4
	mayWrite  = 2
	maySearch = 1
)

// checkDirectory checks the data directory. It returns the identity, or nil if there is none or it is unusable.
func (v *validation) checkDirectory() *datadir.Identity {
	c := v.config
	if err := checkCreatable(c.DataDir); err != nil {
		v.add(SeverityError, fmt.Errorf("use data directory %s: %w; the node's user needs write access", c.DataDir, err))
		if checkAccess(c.DataDir, mayRead|maySearch) != nil {
			return nil
		}
	}
	v.checkPermissions()
	open := datadir.Config{FS: vfs.Default, Path: c.DataDir, LogShards: uint64(c.LogShards), Former: c.EtcdDataDir}
	if c.ClusterState == config.ExistingCluster {
		open.Join = func(string) (datadir.Identity, error) { return datadir.Identity{}, errors.ErrUnsupported }
	}
	id, err := datadir.Inspect(open)
	switch {
	case errors.Is(err, datadir.ErrTorn) && c.AutoRepair:
		v.warn("the node would need --auto-repair to start: %w", err)
	case err != nil:
		v.add(SeverityError, err)
	case id != nil:
		v.checkIdentity(id)
		v.add(SeverityError, checkRestoredMembers(c, id))
	default:
		v.add(SeverityNote, fmt.Errorf("%s holds no node yet, so a start would follow --initial-cluster-state=%s", c.DataDir, c.ClusterState))
		if c.ClusterState == config.ExistingCluster {
			v.add(SeverityError, join.CheckJoinable(c))
		}
	}
	return id
}

// checkPermissions checks the access to everything in the data directory.
func (v *validation) checkPermissions() {
	dir, err := filepath.EvalSymlinks(v.config.DataDir)
	if err != nil {
		return // a start creates it
	}
	if owner, ok := ownerOf(dir); ok && owner != 0 && os.Geteuid() == 0 {
		v.warn("%s belongs to user %d, but root can access any file; repeat the check as the node's user", dir, owner)
	}
	entries, err := os.ReadDir(dir)
	v.add(SeverityError, err)
	seen := map[string]bool{dir: true}
	for _, e := range entries {
		if e.Name() == "lost+found" {
			continue
		}
		denied := inaccessible(filepath.Join(dir, e.Name()), seen)
		if len(denied) == 0 {
			continue
		}
		severity, more := SeverityWarning, ""
		if datadir.Needs(e.Name()) {
			severity = SeverityError
		}
		if len(denied) > 1 {
			more = fmt.Sprintf(", and likewise %d more", len(denied)-1)
		}
		v.add(severity, fmt.Errorf("%w%s; give the data directory to the node's user (chown -R) with read and write access", denied[0], more))
	}
}

// inaccessible returns an error for each file or directory under path that the user cannot read and write.
// It follows symbolic links, as a node does, and skips the resolved paths in seen.
func inaccessible(path string, seen map[string]bool) (denied []error) {
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		if seen[resolved] {
			return nil
		}
		seen[resolved] = true
	}
	info, err := os.Stat(path)
	var entries []fs.DirEntry
	switch {
	case err != nil:
	case info.IsDir():
		if err = checkAccess(path, mayRead|mayWrite|maySearch); err == nil {
			entries, err = os.ReadDir(path)
		}
	default:
		err = checkAccess(path, mayRead|mayWrite)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) { // a running node deletes files
		return []error{err}
	}
	for _, e := range entries {
		if e.Name() != "lost+found" {
			denied = append(denied, inaccessible(filepath.Join(path, e.Name()), seen)...)
		}
	}
	return denied
}

// checkIdentity warns of flags that contradict the data directory. The node starts all the same.
func (v *validation) checkIdentity(id *datadir.Identity) {
	c := v.config
	k := keyringConfig(c, *id)
	k.Log, k.Report = v.log, func(error) {}
	ring := newKeyring(c, k)
	if err := checkToken(c, ring, max(len(id.Nodes), len(c.InitialCluster))); err != nil {
		v.warn("the node would start, but could not rejoin after a loss of its data: %w", err)
	}
	if c.ForceNewCluster && len(id.Nodes) > 1 {
		v.warn("--force-new-cluster stops the node unless it is the only member, and its cluster began with %d", len(id.Nodes))
	}
	at := slices.IndexFunc(id.Nodes, func(m datadir.Member) bool { return m.ID == id.NodeID })
	if at < 0 {
		return
	}
	self := id.Nodes[at]
	if self.Name != "" && self.Name != c.Name {
		v.warn("%s was created for the node %q, but --name is %q; check that it is this node's directory", c.DataDir, self.Name, c.Name)
	}
	if !config.SameURLs(self.PeerURLs, c.AdvertisePeerURLs.StringSlice()) {
		v.warn("%s was created with the peer URLs %s, but --initial-advertise-peer-urls is %s; peers use the URLs in the member list",
			c.DataDir, strings.Join(self.PeerURLs, ","), c.AdvertisePeerURLs)
	}
}

// checkCreatable checks that the user can create files in dir, after creating it and its parents if needed.
func checkCreatable(dir string) error {
	info, err := os.Stat(dir)
	switch parent := filepath.Dir(dir); {
	case errors.Is(err, fs.ErrNotExist) && parent != dir:
		return checkCreatable(parent)
	case err != nil:
		return err
	case !info.IsDir():
		return fmt.Errorf("%s is not a directory", dir)
	}
	return checkAccess(dir, mayWrite|maySearch)
}

// checkAppendable checks that the user can append to a file or create it. It does not open the file, which may be a pipe.
func checkAppendable(name string) error {
	info, err := os.Stat(name)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return checkAccess(filepath.Dir(name), mayWrite|maySearch)
	case err != nil:
		return err
	case info.IsDir():
		return fmt.Errorf("%s is a directory", name)
	}
	return checkAccess(name, mayWrite)
}

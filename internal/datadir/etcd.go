package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"syscall"
)

// etcdParts are what etcd keeps below a data directory: its state, and its log unless
// that is kept elsewhere.
// The last one is found if the path names the member directory itself.
var etcdParts = []string{"member/snap", "member/wal", "snap/db"}

// refuseEtcd refuses to create a node if etcd's data is present. The node would be empty, and so would a cluster of such
// nodes that replaced etcd's. It changes nothing. A directory that was already initialized or restored is accepted,
// whatever else it holds.
func refuseEtcd(c Config) error {
	d := &Dir{fs: c.FS, path: c.Path}
	if _, err := d.read(); err != nil || d.id.decided() {
		return nil //nolint:nilerr // open says what is wrong
	}
	for _, dir := range []string{c.Path, c.Former} {
		if dir == "" {
			continue
		}
		for _, part := range etcdParts {
			path := c.FS.PathJoin(dir, part)
			_, err := c.FS.Stat(path)
			if err == nil {
				return fmt.Errorf("%w: found %s, which Latchkey cannot read; create a cluster in another --data-dir from an etcd snapshot "+
					"(latchkey snapshot restore), or copy the keys with etcdctl make-mirror (see docs/operate/migration.md)", ErrEtcd, path)
			}
			if !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ENOTDIR) {
				return fmt.Errorf("check for etcd data: %w", err)
			}
		}
	}
	return nil
}

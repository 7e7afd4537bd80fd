package datadir

import (
	"slices"
	"strings"
)

// Inspect runs the checks of Open that only read. It takes no lock, so a node may be running in the directory.
// It calls none of c's functions.
// The identity is nil unless the directory was initialized or restored.
func Inspect(c Config) (*Identity, error) {
	if err := refuseEtcd(c); err != nil {
		return nil, err
	}
	d := &Dir{fs: c.FS, path: c.Path}
	found, err := d.read()
	if err != nil {
		return nil, err
	}
	if err := d.refuseUnfit(c, found); err != nil || !found {
		return nil, err
	}
	if err := d.readPredecessor(); err != nil || !d.id.decided() {
		return nil, err
	}
	pending, err := d.migrationPending()
	if interrupted := pending && d.id.Migrated; err == nil && d.id.Whole && !interrupted {
		err = d.checkMarkers()
	}
	return &d.id, err
}

// refuseUnfit rejects a directory in which the node must not start. found is the result of read.
func (d *Dir) refuseUnfit(c Config, found bool) (err error) {
	if found {
		err = d.check(c)
	} else {
		err = d.refuseParts()
	}
	if err != nil {
		return err
	}
	return d.refuseNested(c)
}

// Needs reports whether a node needs access to the entry of a data directory with this name.
func Needs(name string) bool {
	return slices.Contains([]string{lockFile, identityFile, predecessorFile, repairFile, raftDir, stateDir, restoreDir, "tmp", "fixtures"},
		strings.TrimSuffix(name, newSuffix))
}

package dev

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"go.etcd.io/etcd/client/pkg/v3/fileutil"

	"github.com/latchkey-db/latchkey/internal/base/bounded"
)

const (
	// lockFile is locked while a cluster runs in the directory.
	lockFile = "latchkey-dev.lock"
	// layoutFile holds the Layout as JSON.
	layoutFile = "latchkey-dev.json"
)

// directory holds a cluster's data directories and logs.
type directory struct {
	path   string
	layout Layout
	// lock is nil in a temporary directory.
	lock *fileutil.LockedFile
	// ports is empty unless this run has picked them.
	ports reservation
}

// openDirectory prepares the directory, and checks that the cluster's ports are free. It creates
// nothing for a new cluster whose ports are taken.
func openDirectory(ctx context.Context, c Config) (_ *directory, err error) {
	d := new(directory)
	defer func() {
		if err != nil {
			d.ports.release()
		}
	}()
	kept, err := holdsCluster(c.Dir)
	if err != nil {
		return nil, err
	}
	if !kept {
		if c.Layout, d.ports, err = c.withFreePorts(ctx); err != nil {
			return nil, fmt.Errorf("%w; pass another --port, or --port 0 to pick free ports", err)
		}
	}
	if c.Dir == "" {
		if d.path, err = os.MkdirTemp("", "latchkey-dev-"); err != nil {
			return nil, fmt.Errorf("create a temporary directory: %w; pass --dir to use another place", err)
		}
		d.layout = c.Layout
		return d, nil
	}
	if d.path, err = filepath.Abs(c.Dir); err == nil {
		err = os.MkdirAll(d.path, 0o700)
	}
	if err != nil {
		return nil, fmt.Errorf("create --dir: %w", err)
	}
	d.lock, err = fileutil.TryLockFile(filepath.Join(d.path, lockFile), os.O_WRONLY|os.O_CREATE, 0o600)
	if errors.Is(err, fileutil.ErrLocked) {
		return nil, fmt.Errorf("another latchkey dev is using %s; stop it, or pass another --dir", d.path)
	} else if err != nil {
		return nil, fmt.Errorf("lock --dir: %w", err)
	}
	if err := d.loadLayout(ctx, c); err != nil {
		return nil, errors.Join(err, d.close())
	}
	return d, nil
}

// holdsCluster reports whether an earlier run has used path. It fails if path has other content.
func holdsCluster(path string) (bool, error) {
	if path == "" {
		return false, nil
	}
	entries, err := os.ReadDir(path)
	switch {
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return false, fmt.Errorf("read --dir: %w", err)
	case slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() == layoutFile }):
		return true, nil
	case slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() != lockFile }):
		return false, fmt.Errorf("%s is not empty and has no %s; pass a new or empty directory as --dir", path, layoutFile)
	}
	return false, nil
}

// loadLayout reads the layout of an earlier run, or else records that of c. The lock must be held.
func (d *directory) loadLayout(ctx context.Context, c Config) error {
	path := filepath.Join(d.path, layoutFile)
	text, err := bounded.ReadText(path, bounded.Settings)
	if errors.Is(err, fs.ErrNotExist) {
		d.layout = c.Layout
		encoded, err := json.Marshal(d.layout)
		if err != nil {
			return err
		}
		return os.WriteFile(path, append(encoded, '\n'), 0o600)
	} else if err != nil {
		return err
	}
	l := &d.layout
	if json.Unmarshal([]byte(text), l) != nil || l.Validate() != nil || l.Port == 0 {
		return fmt.Errorf("%s is damaged; pass another --dir", path)
	}
	if c.Given("nodes") && c.Nodes != l.Nodes || c.Given("shards") && c.Shards != l.Shards || c.Given("port") && c.Port != 0 && c.Port != l.Port {
		return fmt.Errorf("the cluster in %s was created with --nodes %d --shards %d --port %d; omit these flags, or pass another --dir",
			d.path, l.Nodes, l.Shards, l.Port)
	}
	if err := l.checkPorts(ctx); err != nil {
		return fmt.Errorf("%w; an existing cluster cannot change its --port, so free the port or pass another --dir", err)
	}
	return nil
}

func (d *directory) temporary() bool { return d.lock == nil }

// close releases the ports. It removes a temporary directory, and unlocks any other.
func (d *directory) close() error {
	d.ports.release()
	if d.temporary() {
		return os.RemoveAll(d.path)
	}
	return d.lock.Close()
}

package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"

	"github.com/latchkey-db/latchkey/internal/base/fsync"
)

// predecessorFile is apart from node.json, in which earlier releases take an unknown field for damage.
const predecessorFile = "predecessor.json"

// Predecessor is what a node without a cluster has learned about an earlier cluster.
type Predecessor struct {
	// Called says that a member with the node's token has called it.
	Called bool `json:"called,omitempty"`
	// Unlisted is a peer URL of such a member that was not in --initial-cluster, or "".
	Unlisted string `json:"unlisted,omitempty"`
	// ClockAbove is like Restore.ClockAbove, for an empty cluster that this node creates.
	ClockAbove int64 `json:"clock_above,omitempty"`
}

// Predecessor returns the stored value, or the zero value.
func (d *Dir) Predecessor() Predecessor { return d.predecessor }

// SetPredecessor durably stores a value. The zero value removes the file.
func (d *Dir) SetPredecessor(p Predecessor) error {
	if p == d.predecessor {
		return nil
	}
	b, err := json.Marshal(p)
	if p == (Predecessor{}) {
		err = errors.Join(d.fs.Remove(d.fs.PathJoin(d.path, predecessorFile)), fsync.Dir(d.fs, d.path))
	} else if err == nil {
		err = d.writeFile(d.path, predecessorFile, b)
	}
	if err != nil {
		return fmt.Errorf("update %s: %w", predecessorFile, err)
	}
	d.predecessor = p
	return nil
}

func (d *Dir) readPredecessor() error {
	path := d.fs.PathJoin(d.path, predecessorFile)
	b, err := d.readFile(path)
	if err == nil {
		err = json.Unmarshal(b, &d.predecessor)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("read %s: %w", path, err)
	}
	return nil
}

package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

const (
	// repairFile is apart from node.json, which may be the damaged file.
	repairFile = "repair.json"
	// MaxRepairs is the number of repairs that a directory allows per repairWindow.
	MaxRepairs   = 3
	repairWindow = 24 * time.Hour
)

// Owner is the member whose data a directory holds. Cluster and Member are 0 if they are unknown.
type Owner struct {
	DataDirID string `json:"instance"`
	Cluster   uint64 `json:"cluster,string"`
	Member    uint64 `json:"member,string"`
}

// Damage is the mark of a directory that awaits its repair.
type Damage struct {
	Reason string `json:"reason"`
	Owner  Owner  `json:"owner"`
	// Successor is the data directory ID under which the node asks to join.
	Successor string `json:"successor"`
}

// repairRecord is the content of repairFile.
type repairRecord struct {
	Owner  Owner   `json:"owner"`
	Damage *Damage `json:"damage,omitempty"`
	// Admitted is the identity of Damage.Successor, until node.json has it.
	Admitted *Identity `json:"admitted,omitempty"`
	// Aside describes the directories in damagedDir.
	Aside []Damage `json:"aside,omitempty"`
	Total uint64   `json:"total"`
	// Times are those of the last MaxRepairs repairs.
	Times []time.Time `json:"times,omitempty"`
}

// Repairs is the durable state of a directory's automatic repairs. See docs/design/repair.md. It is safe for concurrent use.
type Repairs struct {
	fs   vfs.FS
	path string

	// mu protects record.
	mu     sync.Mutex
	record repairRecord
}

// repair runs Config.Repair in a locked directory. An admitted repair completes even without it.
func repair(c Config) error {
	r, err := openRepairs(c.FS, c.Path)
	if err != nil || c.Repair == nil {
		return err
	}
	if err := c.Repair(r); err != nil {
		return err
	}
	return r.complete()
}

// openRepairs reads the record of a locked directory, and completes an admitted repair.
func openRepairs(fsys vfs.FS, path string) (*Repairs, error) {
	r := &Repairs{fs: fsys, path: path}
	b, err := r.dir().readFile(fsys.PathJoin(path, repairFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read %s: %w", repairFile, err)
	}
	if json.Unmarshal(b, &r.record) != nil {
		r.record = repairRecord{} // nothing is deleted without a record
	}
	if err := r.complete(); err != nil {
		return nil, err
	}
	if d := r.record.Damage; d != nil {
		if owner, ok := r.ownerLocked(); !ok || owner.DataDirID != d.Owner.DataDirID {
			r.record.Damage = nil // the marked data is gone
		}
	}
	return r, nil
}

func (r *Repairs) dir() *Dir { return &Dir{fs: r.fs, path: r.path} }

func (r *Repairs) has(elem ...string) bool {
	_, err := r.fs.Stat(r.fs.PathJoin(append([]string{r.path}, elem...)...))
	return !errors.Is(err, fs.ErrNotExist)
}

// ownerLocked returns the owner of the present data, or false if there is no member's data.
func (r *Repairs) ownerLocked() (Owner, bool) {
	d := r.dir()
	found, _ := d.read() // node.json may be the damaged file
	if !found {
		marker, _ := d.readFile(r.fs.PathJoin(r.path, stateDir, markerFile))
		d.id = Identity{DataDirID: string(marker), Whole: !r.has(restoreDir) && (r.has(stateDir) || r.has(raftDir))}
	}
	if d.id.DataDirID == r.record.Owner.DataDirID {
		return r.record.Owner, d.id.Whole
	}
	return Owner{DataDirID: d.id.DataDirID}, d.id.Whole
}

// update stores a changed copy of the record, unless change fails.
func (r *Repairs) update(change func(*repairRecord) error) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	next := r.record
	if err := change(&next); err != nil {
		return err
	}
	b, err := json.Marshal(next)
	if err == nil {
		err = r.dir().writeFile(r.path, repairFile, b)
	}
	if err != nil {
		return fmt.Errorf("update %s: %w", repairFile, err)
	}
	r.record = next
	return nil
}

func (r *Repairs) current() repairRecord {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.record
}

// SetOwner records the running member, which damaged data may no longer reveal.
func (r *Repairs) SetOwner(o Owner) error {
	if r.current().Owner == o {
		return nil
	}
	return r.update(func(next *repairRecord) error {
		next.Owner = o
		return nil
	})
}

// Mark records damage, unless there is a mark. It returns ErrNothing if the directory has no member's data.
func (r *Repairs) Mark(reason string) error {
	return r.update(func(next *repairRecord) (err error) {
		owner, ok := r.ownerLocked()
		if !ok {
			return ErrNothing
		}
		if next.Damage == nil {
			next.Damage = &Damage{Reason: reason, Owner: owner}
			next.Damage.Successor, err = newDataDirID()
		}
		return err
	})
}

// Damage returns the mark, or nil. The caller must not change it.
func (r *Repairs) Damage() *Damage { return r.current().Damage }

// Admit stores the identity under which a cluster has admitted the successor of a marked directory, and counts the
// repair. It takes effect when Config.Repair returns, or at the next Open.
func (r *Repairs) Admit(id Identity) error {
	return r.update(func(next *repairRecord) error {
		id.DataDirID, id.Joining = next.Damage.Successor, true
		next.Admitted, next.Total = &id, next.Total+1
		next.Times = append([]time.Time{time.Now()}, next.Times[:min(len(next.Times), MaxRepairs-1)]...)
		return nil
	})
}

// Total returns the number of repairs of this directory.
func (r *Repairs) Total() uint64 { return r.current().Total }

// Recent returns the number of repairs in the last 24 hours.
func (r *Repairs) Recent() int {
	old := func(t time.Time) bool { return time.Since(t).Abs() >= repairWindow } // the clock may have been ahead
	return len(slices.DeleteFunc(slices.Clone(r.current().Times), old))
}

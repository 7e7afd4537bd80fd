// Package restoration lets nodes without a cluster agree on a restore. See docs/design/restore.md.
//
// This package is not a public API.
package restoration

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/latchkey-db/latchkey/internal/datadir"
)

// planMarker precedes the plan in a salt. JSON never contains it.
const planMarker = "\x00plan "

// Status is a node's response to a status request. Nodes of different versions exchange it.
type Status struct {
	// Directory is the ID of its data directory, and List a digest of its initial members.
	Directory string `json:"directory"`
	List      uint64 `json:"list,string"`
	// Obstacle is why the node does not count as empty, or "".
	Obstacle string `json:"obstacle,omitempty"`
	// Epoch changes when the process restarts or a member calls it.
	Epoch string `json:"epoch,omitempty"`
	// Newest names the latest backup that it sees, with a digest of all. If it is "", NoBackup says why.
	Newest   string `json:"newest,omitempty"`
	NoBackup string `json:"no_backup,omitempty"`
	// Grace is its grace period. The longest applies.
	Grace time.Duration `json:"grace,omitempty"`
	// Plan is nil unless its cluster comes from an automatic restore.
	Plan *Plan `json:"plan,omitempty"`
}

// Plan is the coordinator's decision.
type Plan struct {
	// Backup is the name of the file.
	Backup string `json:"backup"`
	// Directories are the IDs of the data directories that restore it.
	Directories []string `json:"directories"`
	// Grace is how long no lease can have been renewed. It is 0 in a plan of release 1.0, which keeps all leases.
	Grace time.Duration `json:"grace,omitempty"`
	// Version is the cluster version of the backup, or 0 in such a plan. Source.Download sets it.
	Version uint32 `json:"version,omitempty"`
}

// Names reports whether a directory takes part in the plan, which may be nil.
func (p *Plan) Names(directory string) bool {
	return p != nil && slices.Contains(p.Directories, directory)
}

// Salt returns the plan as the end of a datadir.Identity.Salt.
func (p *Plan) Salt() (string, error) {
	b, err := json.Marshal(p)
	return planMarker + string(b), err
}

// PlanOf returns the plan under which a node's cluster was restored, or nil.
func PlanOf(id datadir.Identity) (p *Plan) {
	if _, text, _ := strings.Cut(id.Salt, planMarker); json.Unmarshal([]byte(text), &p) != nil {
		return nil
	}
	return p
}

// response is the result of one status request.
type response struct {
	Status
	name string
	err  error
}

// round has a response for each listed node.
type round []response

// check returns the problems that a function finds, with the names of their nodes.
func (r round) check(problem func(response) string) error {
	var problems []string
	for _, a := range r {
		if text := problem(a); text != "" {
			problems = append(problems, a.name+": "+text)
		}
	}
	if len(problems) == 0 {
		return nil
	}
	return errors.New(strings.Join(problems, "; "))
}

// checkEmpty checks that distinct nodes have responded, and that all are empty.
func (r round) checkEmpty() error {
	names := make(map[string]string)
	return r.check(func(a response) string {
		if a.err != nil {
			return a.err.Error()
		}
		if other, seen := names[a.Directory]; seen {
			return "it has the same data directory as " + other
		}
		names[a.Directory] = a.name
		return a.Obstacle
	})
}

// checkRestorable checks that all nodes are empty, and that they could restore the same cluster.
func (r round) checkRestorable() error {
	if err := r.checkEmpty(); err != nil {
		return err
	}
	return r.check(func(a response) string {
		switch first := r[0]; {
		case a.List != first.List:
			return "its --initial-cluster or the spelling of its token differs from that of " + first.name
		case a.Newest == "":
			return "it cannot restore: " + a.NoBackup
		case a.Newest != first.Newest && first.Newest != "":
			return fmt.Sprintf("it sees the backups up to %s, but %s those up to %s; all nodes must share one --backup-url", a.Newest, first.name, first.Newest)
		}
		return ""
	})
}

// grace returns the longest grace period.
func (r round) grace() (longest time.Duration) {
	for _, a := range r {
		longest = max(longest, a.Grace)
	}
	return longest
}

// changedSince names the nodes whose responses differ from those in an earlier round.
func (r round) changedSince(earlier round) (names []string) {
	for _, a := range r {
		if !slices.Contains(earlier, a) {
			names = append(names, a.name)
		}
	}
	return names
}

// planFor returns a plan that names a directory, or nil.
func (r round) planFor(directory string) *Plan {
	for _, a := range r {
		if a.Plan.Names(directory) {
			return a.Plan
		}
	}
	return nil
}

// plan returns the plan by which the round's nodes restore a backup.
func (r round) plan(backup string) *Plan {
	p := &Plan{Backup: backup, Grace: r.grace()}
	for _, a := range r {
		p.Directories = append(p.Directories, a.Directory)
	}
	return p
}

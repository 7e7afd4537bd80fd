package precondition

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"time"

	"github.com/latchkey-db/latchkey/backup/store"
	"github.com/latchkey-db/latchkey/placement/vitals"
)

const (
	// maxSkew is how far in the future a backup may be dated.
	maxSkew = time.Minute
	// A backup may take two intervals, but at least minBackupTime and at most maxBackupTime, to appear after a start.
	minBackupTime, maxBackupTime = 30 * time.Second, 15 * time.Minute
)

// Destination tests a node's --backup-url. It reads only listings and headers. It is not safe for concurrent use.
type Destination struct {
	Store   store.Store
	Cluster uint64
	// Interval and AutoRestore are the node's flags, and Started is when it began to serve.
	Interval    time.Duration
	AutoRestore bool
	Started     time.Time

	// selectable is the last listing from which a restore would have selected this cluster.
	selectable map[uint64][]store.Entry
}

// Probe runs the tests.
func (d *Destination) Probe(ctx context.Context) Results {
	clusters, err := store.Catalog(ctx, d.Store)
	if err != nil && !errors.Is(err, fs.ErrNotExist) { // the first backup creates a directory
		return Results{vitals.Destination: err}
	}
	newest, found := store.LastComplete(clusters[d.Cluster])
	if found {
		header := store.Rank(ctx, d.Store, []store.Entry{{ID: newest, Complete: true}}, nil)[0]
		if header.Err != nil && !errors.Is(header.Err, fs.ErrNotExist) { // pruning may have deleted it
			return Results{vitals.Destination: fmt.Errorf("read %s: %w", newest.Name(), header.Err)}
		}
	}
	if !d.AutoRestore {
		return nil // each node may have its own directory, and an operator selects the backup
	}
	results := d.probeSelection(ctx, clusters)
	recent := max(2*d.Interval, minBackupTime)
	switch {
	case found && newest.Age() < -maxSkew:
		results[vitals.Clock] = fmt.Errorf("its clock is behind the time of %s", newest.Name())
	case (!found || newest.Age() > recent) && time.Since(d.Started) > min(recent, maxBackupTime):
		results[vitals.RecentBackup] = errors.New("its --backup-url has no backup of this cluster from the last two intervals")
	}
	return results
}

// probeSelection reads every header, as a restore does, unless the same listing has passed before.
func (d *Destination) probeSelection(ctx context.Context, clusters map[uint64][]store.Entry) Results {
	if len(clusters) == 0 || maps.EqualFunc(clusters, d.selectable, slices.Equal) {
		return Results{}
	}
	ranked, err := store.Candidates(ctx, d.Store)
	if err != nil {
		return Results{vitals.Destination: err}
	}
	if err := store.CheckSelects(ranked, d.Cluster); err != nil {
		return Results{vitals.Selection: err}
	}
	d.selectable = clusters
	return Results{}
}

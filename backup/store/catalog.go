package store

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
)

const (
	namePrefix     = "latchkey-"
	checksumSuffix = ".sha256"
	timeLayout     = "20060102T150405Z"
)

// ID identifies one attempt to take a scheduled backup.
type ID struct {
	Cluster uint64
	// Sequence orders a cluster's attempts. Concurrent attempts may share a number.
	Sequence uint64
	// Started is in Unix seconds, by the clock of Node.
	Started int64
	Node    uint64
}

// NextID returns the ID of a backup that starts now, after a cluster's entries. The sequence number is at least the
// Unix time, so that it keeps growing after the destination was emptied.
func NextID(cluster, node uint64, entries []Entry) ID {
	now := time.Now().Unix()
	id := ID{Cluster: cluster, Sequence: uint64(max(now, 1)), Started: now, Node: node}
	if len(entries) > 0 {
		id.Sequence = max(id.Sequence, entries[len(entries)-1].Sequence+1)
	}
	return id
}

// Compare orders one cluster's backups by name. Rank orders them by data.
func (id ID) Compare(other ID) int {
	return cmp.Or(cmp.Compare(id.Sequence, other.Sequence), cmp.Compare(id.Started, other.Started), cmp.Compare(id.Node, other.Node))
}

// Time returns when the backup started.
func (id ID) Time() time.Time { return time.Unix(id.Started, 0) }

// Age returns the time since the backup started. Clock skew can make it negative.
func (id ID) Age() time.Duration { return time.Since(id.Time()) }

// Name returns the name of the backup's file.
func (id ID) Name() string {
	return fmt.Sprintf("%s%016x-%08d-%s-%016x.db", namePrefix, id.Cluster, id.Sequence, id.Time().UTC().Format(timeLayout), id.Node)
}

// ChecksumName returns the name of the file that marks the backup as verified.
func (id ID) ChecksumName() string { return id.Name() + checksumSuffix }

// ParseName is the inverse of ID.Name.
func ParseName(name string) (id ID, ok bool) {
	var stamp string
	if _, err := fmt.Sscanf(name, namePrefix+"%16x-%18d-%16s-%16x.db", &id.Cluster, &id.Sequence, &stamp, &id.Node); err != nil {
		return id, false
	}
	started, err := time.Parse(timeLayout, stamp)
	id.Started = started.Unix()
	return id, err == nil && id.Name() == name
}

// Entry is a backup of which at least one file exists.
type Entry struct {
	ID
	// Complete says that both the backup and its checksum file exist.
	Complete bool
}

// Catalog lists the scheduled backups by cluster ID, in the order of their names. It ignores all other files.
func Catalog(ctx context.Context, s Store) (map[uint64][]Entry, error) {
	names, err := s.List(ctx, namePrefix)
	if err != nil {
		return nil, fmt.Errorf("list backups: %w", err)
	}
	slices.Sort(names)
	files := make(map[ID]int)
	for _, name := range slices.Compact(names) {
		if id, ok := ParseName(strings.TrimSuffix(name, checksumSuffix)); ok {
			files[id]++
		}
	}
	clusters := make(map[uint64][]Entry)
	for id, n := range files {
		clusters[id.Cluster] = append(clusters[id.Cluster], Entry{id, n == 2})
	}
	for _, entries := range clusters {
		slices.SortFunc(entries, func(a, b Entry) int { return a.Compare(b.ID) })
	}
	return clusters, nil
}

// LastComplete returns the last complete backup among one cluster's entries. To select one for a restore, use Candidates.
func LastComplete(entries []Entry) (id ID, found bool) {
	for _, e := range slices.Backward(entries) {
		if e.Complete {
			return e.ID, true
		}
	}
	return ID{}, false
}

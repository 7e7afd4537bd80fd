package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/latchkey-db/latchkey/internal/format/backup"
)

var errAmbiguous = errors.New("cannot tell which cluster was lost")

// Complete returns the complete backups of all clusters, in the order of their start times. It reads none of them.
func Complete(ctx context.Context, s Store) (ids []ID, err error) {
	clusters, err := Catalog(ctx, s)
	for _, entries := range clusters {
		for _, e := range entries {
			if e.Complete {
				ids = append(ids, e.ID)
			}
		}
	}
	slices.SortFunc(ids, func(a, b ID) int {
		return cmp.Or(cmp.Compare(a.Started, b.Started), cmp.Compare(a.Cluster, b.Cluster), a.Compare(b))
	})
	return ids, err
}

// Unverified returns the name of the latest backup if that is incomplete.
func Unverified(ctx context.Context, s Store) (string, error) {
	clusters, err := Catalog(ctx, s)
	latest := Entry{Complete: true}
	for _, entries := range clusters {
		if last := entries[len(entries)-1]; last.Started > latest.Started {
			latest = last
		}
	}
	if latest.Complete {
		return "", err
	}
	return latest.Name(), nil
}

// CheckSelects returns an error if other clusters' backups would keep Select from choosing one of this cluster.
// It takes the result of Candidates, and passes if that has no backup of the cluster.
func CheckSelects(clusters map[uint64][]Candidate, cluster uint64) error {
	for _, other := range slices.Sorted(maps.Keys(clusters)) {
		if other != cluster && !succeeds(clusters[cluster], clusters[other]) {
			return fmt.Errorf("another cluster has later times or higher revisions; move its files, %s%016x-*, away", namePrefix, other)
		}
	}
	return nil
}

// Select returns the newest intact backup of the cluster that has succeeded all others. It calls damaged for each backup that it skips.
func Select(ctx context.Context, s Store, damaged func(name string, err error)) (name string, _ backup.Summary, _ error) {
	clusters, err := Candidates(ctx, s)
	if err != nil {
		return "", backup.Summary{}, err
	}
	ranked, err := lastCluster(clusters)
	if err != nil {
		return "", backup.Summary{}, err
	}
	for _, c := range ranked {
		summary, err := Verify(ctx, s, c.ID)
		if err == nil {
			return c.Name(), summary, nil
		}
		if !errors.Is(err, backup.ErrDamaged) {
			return "", summary, fmt.Errorf("%s: %w", c.Name(), err)
		}
		damaged(c.Name(), err)
	}
	return "", backup.Summary{}, fmt.Errorf("cluster %016x has no intact backup; to restore an earlier cluster, move this one's files away", ranked[0].Cluster)
}

// lastCluster returns the backups of the cluster that succeeds all others.
func lastCluster(clusters map[uint64][]Candidate) ([]Candidate, error) {
	if len(clusters) == 0 {
		return nil, errors.New("the destination has no verified backup")
	}
	ids := slices.Sorted(maps.Keys(clusters))
	var newest []string
	for _, id := range ids {
		if !slices.ContainsFunc(ids, func(other uint64) bool { return other != id && !succeeds(clusters[id], clusters[other]) }) {
			return clusters[id], nil
		}
		newest = append(newest, clusters[id][0].Name())
	}
	return nil, fmt.Errorf("%w: the backups of several clusters overlap in time or revision (%s); move those of the other clusters away",
		errAmbiguous, strings.Join(newest, ", "))
}

// succeeds reports whether all backups of one cluster have later times and higher revisions than all of another, as after a restore.
func succeeds(later, earlier []Candidate) bool {
	for _, l := range later {
		for _, e := range earlier {
			if l.Started <= e.Started || l.Err == nil && e.Err == nil && l.Revision <= e.Revision {
				return false
			}
		}
	}
	return true
}

package store

import (
	"context"
	"errors"
	"io/fs"

	"github.com/latchkey-db/latchkey/internal/backup"
)

var errRevisionRead = errors.New("the revision has been read")

// Highest returns the verified backup with the highest revision among each cluster's newest. The name is empty if
// there is none or the store does not exist. A backup that cannot be read counts with revision 0.
func Highest(ctx context.Context, s Store) (name string, revision int64, err error) {
	clusters, err := Catalog(ctx, s)
	if errors.Is(err, fs.ErrNotExist) {
		return "", 0, nil
	}
	for _, entries := range clusters {
		if id, found := Newest(entries); found {
			if rev := revisionOf(ctx, s, id.Name()); rev >= revision {
				name, revision = id.Name(), rev
			}
		}
	}
	return name, revision, err
}

// revisionOf reads only the start of a backup.
func revisionOf(ctx context.Context, s Store, name string) int64 {
	r, size, err := s.Get(ctx, name)
	if err != nil {
		return 0
	}
	defer func() { _ = r.Close() }()
	summary, err := backup.Read(r, size, backup.Contents{Revision: func(int64) error { return errRevisionRead }})
	if !errors.Is(err, errRevisionRead) {
		return 0
	}
	return summary.Revision
}

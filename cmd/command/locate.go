package command

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/latchkey-db/latchkey/backup/store"
	"github.com/latchkey-db/latchkey/internal/format/backup"
)

// opener opens a backup for one pass.
type opener func() (r io.ReadCloser, size int64, err error)

// locate finds the file that an argument names. A directory or prefix names its newest scheduled backup.
func locate(ctx context.Context, arg string, s Streams) (backup.Location, opener, error) {
	at, err := backup.ParseLocation(arg)
	if err != nil {
		return at, nil, err
	}
	if open, isFile, err := fileAt(ctx, at, s.Environ); isFile || err != nil {
		return at, open, err
	}
	in, err := store.Open(at, s.Environ)
	if err != nil {
		return at, nil, err
	}
	name, err := newestIn(ctx, in, at)
	if err != nil {
		return at, nil, err
	}
	_, _ = fmt.Fprintln(s.Err, "the newest backup is", at.Join(name))
	return at.Join(name), func() (io.ReadCloser, int64, error) { return in.Get(ctx, name) }, nil
}

// fileAt reports whether a location is a file rather than a directory or prefix.
func fileAt(ctx context.Context, at backup.Location, environ []string) (_ opener, isFile bool, _ error) {
	parent, name := at, ""
	if at.Bucket == "" {
		// The resolved path stays valid when it is cleaned.
		resolved, isDir, err := store.Resolve(ctx, at.Path)
		if err != nil || isDir {
			return nil, false, err
		}
		parent.Path, name = filepath.Split(resolved)
	} else {
		parent.Path, name = path.Split(at.Path)
		parent.Path = strings.TrimSuffix(parent.Path, "/")
	}
	in, err := store.Open(parent, environ)
	if err != nil || name == "" {
		return nil, false, err
	}
	open := func() (io.ReadCloser, int64, error) { return in.Get(ctx, name) }
	if at.Bucket == "" {
		return open, true, nil
	}
	r, size, err := open()
	switch {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, fs.ErrPermission): // a policy may cover only the keys under the prefix
		return nil, false, nil
	case err != nil:
		return nil, false, fmt.Errorf("%s: %w", at, err)
	}
	return open, size > 0, r.Close() // some services show a prefix as an empty object
}

// newestIn refuses to choose between clusters: the latest may be an empty replacement of the one that was lost.
func newestIn(ctx context.Context, in store.Store, at backup.Location) (name string, _ error) {
	clusters, err := store.Candidates(ctx, in)
	if err != nil {
		return "", fmt.Errorf("%s: %w; check the storage, or pass the full name of a backup", at, err)
	}
	var choices []string
	for _, ranked := range clusters {
		name = ranked[0].Name()
		choices = append(choices, at.Join(name).String())
	}
	slices.Sort(choices)
	switch len(choices) {
	case 0:
		return "", fmt.Errorf("%s is not a readable file, and holds no verified scheduled backup", at)
	case 1:
		return name, nil
	}
	return "", &listError{
		text:  fmt.Sprintf("%s holds backups of %d clusters; compare their newest with latchkey snapshot status, and pass one:", at, len(choices)),
		items: choices,
	}
}

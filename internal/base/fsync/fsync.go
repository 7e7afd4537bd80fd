// Package fsync makes directory entries durable.
package fsync

import "errors"

// File is an open directory.
type File interface {
	Sync() error
	Close() error
}

// FS is a file system of Pebble or dragonboat, each of which has its own file type.
type FS[F File] interface {
	OpenDir(path string) (F, error)
}

// Dir makes the names in a directory durable. Both file systems skip the fsync on Windows, which denies it.
func Dir[F File](fsys FS[F], path string) error {
	dir, err := fsys.OpenDir(path)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

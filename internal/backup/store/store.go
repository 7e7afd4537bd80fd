// Package store keeps backups in a directory or under an S3 prefix, and defines their names.
package store

import (
	"context"
	"io"

	"github.com/minio/minio-go/v7"

	"github.com/latchkey-db/latchkey/internal/backup"
)

// Store is a flat set of files. After an error, a change may still take effect.
type Store interface {
	// List returns the names of the files that start with a prefix.
	List(ctx context.Context, prefix string) ([]string, error)
	// Put durably creates a file. size is -1 if it is unknown. A failure may leave part of the file.
	Put(ctx context.Context, name string, r io.Reader, size int64) error
	// Get opens a file. If it is missing, the error wraps fs.ErrNotExist.
	Get(ctx context.Context, name string) (r io.ReadCloser, size int64, err error)
	// Delete removes a file if it exists.
	Delete(ctx context.Context, name string) error
}

// Open returns the store at a location, without accessing it. environ supplies the AWS_ variables.
func Open(at backup.Location, environ []string) (Store, error) {
	if at.Bucket == "" {
		return newDirectory(at.Path), nil
	}
	transport, err := minio.DefaultTransport(true)
	if err != nil {
		return nil, err
	}
	return newBucket(at, environ, transport)
}

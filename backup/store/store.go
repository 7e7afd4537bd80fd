// Package store keeps backups in a directory or under an S3 prefix, and defines their names.
//
// This package is not a public API.
package store

import (
	"context"
	"io"

	"github.com/minio/minio-go/v7"

	"github.com/latchkey-db/latchkey/internal/format/backup"
)

// Store is a flat set of files. After an error, a change may still take effect.
// Listing and reading time out by themselves.
type Store interface {
	Getter
	// List returns the names of the files that start with a prefix. Its error matches fs.ErrNotExist if the bucket or
	// directory is missing.
	List(ctx context.Context, prefix string) ([]string, error)
	// Put durably creates a file. size is -1 if it is unknown. A failure may leave part of the file.
	Put(ctx context.Context, name string, r io.Reader, size int64) error
	// Delete removes a file if it exists.
	Delete(ctx context.Context, name string) error
}

// Getter is the part of a Store that reads files.
type Getter interface {
	// Get opens a file. Its errors and the reader's match backup.ErrUnreadable, and fs.ErrNotExist if the file is missing.
	Get(ctx context.Context, name string) (r io.ReadCloser, size int64, err error)
	// Stat returns the size with which the store lists a file. It does not rely on the request that Get sends.
	Stat(ctx context.Context, name string) (size int64, exists bool, err error)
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

// stream is the reader that Get returns. It ends with io.EOF only after the whole file.
type stream struct {
	read  func([]byte) (int, error)
	close func() error
	left  int64
	// Invariant: read is not called after err is set.
	err error
}

// Read implements io.Reader.
func (s *stream) Read(p []byte) (int, error) {
	if s.left == 0 {
		return 0, io.EOF
	}
	if s.err != nil {
		return 0, s.err
	}
	n, err := s.read(p[:min(int64(len(p)), s.left)])
	s.left -= int64(n)
	s.err = backup.Unreadable(err)
	return n, s.err
}

// Close implements io.Closer.
func (s *stream) Close() error { return backup.Unreadable(s.close()) }

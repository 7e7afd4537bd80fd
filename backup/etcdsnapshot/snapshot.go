package etcdsnapshot

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"go.etcd.io/bbolt"
	berrors "go.etcd.io/bbolt/errors"

	"github.com/latchkey-db/latchkey/internal/format/backup"
)

// lockTimeout is how long the database may be locked by another process: etcd locks its own for as
// long as it runs.
const lockTimeout = time.Second

// Snapshot is an etcd snapshot whose pages and records have all been checked. The caller of Open must close it.
type Snapshot struct {
	file *os.File
	// lock holds bbolt's shared lock on the file. Nothing is read through it.
	lock *bbolt.DB
	contents
}

// Open opens the snapshot in a file. The SHA-256 must be present and correct unless skipHash is set, which is for a copy
// of etcd's database, since that has none. Errors tell the user what is wrong with the file. The index of a large
// snapshot's keys goes to a temporary file.
func Open(path string, skipHash bool) (_ *Snapshot, err error) {
	s := &Snapshot{}
	if s.file, err = os.Open(path); err != nil {
		return nil, err
	}
	if err := s.open(skipHash); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

func (s *Snapshot) open(skipHash bool) error {
	pages, err := check(s.file, skipHash)
	if err != nil {
		return err
	}
	s.lock, err = bbolt.Open(s.file.Name(), 0, &bbolt.Options{ReadOnly: true, Timeout: lockTimeout})
	if errors.Is(err, berrors.ErrTimeout) {
		return errors.New("the database is in use by another process; stop etcd before copying it, or save a snapshot")
	}
	if err != nil {
		return err
	}
	return s.load(pages)
}

// Summary says what the snapshot holds.
func (s *Snapshot) Summary() backup.Summary { return s.summary }

// Close closes the file.
func (s *Snapshot) Close() error {
	err := errors.Join(s.keys.close(), s.file.Close())
	if s.lock != nil {
		err = errors.Join(err, s.lock.Close())
	}
	return err
}

// check checks the file's SHA-256 and the meta pages of the database in it.
func check(f *os.File, skipHash bool) (*pages, error) {
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	size := info.Size()
	// Pages are multiples of it.
	hashed := size%backup.Align == sha256.Size
	if hashed {
		size -= sha256.Size
	}
	if !skipHash {
		if !hashed {
			return nil, fmt.Errorf("%w: it has no trailing SHA-256; if it is a copy of member/snap/db from a stopped etcd, pass --skip-hash-check", backup.ErrCut)
		}
		if err := checkHash(f, size); err != nil {
			return nil, err
		}
	}
	return openPages(f, size)
}

// checkHash compares size bytes with the SHA-256 that follows them.
func checkHash(f io.Reader, size int64) error {
	sum, want := sha256.New(), make([]byte, sha256.Size)
	if _, err := io.CopyN(sum, f, size); err != nil {
		return backup.Unreadable(err)
	}
	if _, err := io.ReadFull(f, want); err != nil {
		return backup.Unreadable(err)
	}
	if !bytes.Equal(sum.Sum(nil), want) {
		return fmt.Errorf("%w: SHA-256 mismatch", backup.ErrDamaged)
	}
	return nil
}

package backup

import (
	"errors"
	"fmt"
	"io"
)

var (
	// ErrForeign is returned for a file that is no backup at all.
	ErrForeign = errors.New("the file is neither a Latchkey backup nor an etcd snapshot")
	// ErrVersion is returned for a backup of another version of the format.
	ErrVersion = errors.New("unsupported backup format version")
	// ErrDamaged is returned for a backup whose stored bytes are wrong.
	ErrDamaged = errors.New("the backup is damaged")
	// ErrCut is returned for a backup that is stored without its last part. It also matches ErrDamaged.
	ErrCut error = cutError{}
	// ErrUnreadable is returned if a backup's bytes could not be fetched. The backup may be intact.
	// No error matches both this and ErrDamaged.
	ErrUnreadable = errors.New("cannot read the backup")
)

type cutError struct{}

// Error implements error.
func (cutError) Error() string { return "the backup is truncated" }

// Unwrap makes truncation a kind of damage.
func (cutError) Unwrap() error { return ErrDamaged }

// Unreadable marks an I/O error with ErrUnreadable. It returns nil and classified errors unchanged.
func Unreadable(err error) error {
	if err == nil || errors.Is(err, ErrUnreadable) || errors.Is(err, ErrDamaged) {
		return err
	}
	return fmt.Errorf("%w: %w", ErrUnreadable, err)
}

// input records a reader's failure, which the parser cannot tell from the end of the file.
type input struct {
	from io.Reader
	left int64
	err  error
}

// Read implements io.Reader.
func (in *input) Read(p []byte) (int, error) {
	n, err := in.from.Read(p)
	in.left -= int64(n)
	if err != nil && in.left > 0 && in.err == nil {
		in.err = Unreadable(err)
	}
	return n, err
}

package backup

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"io"

	"github.com/latchkey-db/latchkey/internal/format/quota"
)

// Save writes a backup of a revision with its padding and its SHA-256, as a client saves it from a server. records writes
// its contents.
func Save(w io.Writer, rev int64, records func(*Writer) error, quotas ...quota.Quota) error {
	return Seal(w, func(w io.Writer) error {
		b := NewWriter(w, rev, quotas...)
		if err := errors.Join(records(b), b.Err()); err != nil {
			return err
		}
		return b.Close()
	})
}

// Seal appends the padding and the SHA-256 to the backup that write produces.
func Seal(w io.Writer, write func(io.Writer) error) error {
	sum := sha256.New()
	size := &counter{}
	out := io.MultiWriter(sum, size, w)
	if err := write(out); err != nil {
		return err
	}
	if _, err := out.Write(bytes.Repeat([]byte{0}, int((Align-size.bytes%Align)%Align))); err != nil {
		return err
	}
	_, err := w.Write(sum.Sum(nil))
	return err
}

// Sizer learns the size of a backup, without the padding and the SHA-256, before its first byte.
type Sizer interface {
	// Measuring receives the bytes counted so far.
	Measuring(size int64) error
	// Announce receives the total.
	Announce(size int64) error
}

// Stream calls write to write a backup to w. Unless sizer is nil, write is called twice, first to compute the size,
// and must produce the same number of bytes.
func Stream(w io.Writer, sizer Sizer, write func(io.Writer) error) error {
	if sizer != nil {
		size := &counter{report: sizer.Measuring}
		if err := write(measurer{size}); err != nil {
			return err
		}
		if err := sizer.Announce(size.bytes); err != nil {
			return err
		}
	}
	return write(w)
}

// measurer is the destination of a backup that is only being measured.
type measurer struct{ *counter }

// counter counts what is written.
type counter struct {
	bytes int64
	// report, unless nil, receives the count after each write.
	report func(bytes int64) error
}

// Write counts.
func (c *counter) Write(p []byte) (int, error) {
	c.bytes += int64(len(p))
	if c.report != nil {
		return len(p), c.report(c.bytes)
	}
	return len(p), nil
}

package command

import (
	"context"
	"fmt"
	"io"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// meteredReader reports how much of its input has been read, and fails after done is closed.
type meteredReader struct {
	io.ReadCloser

	done       <-chan struct{}
	progress   *progress
	step       string
	read, size int64
}

// Read implements io.Reader.
func (r *meteredReader) Read(b []byte) (int, error) {
	select {
	case <-r.done:
		return 0, errInterrupted
	default:
	}
	n, err := r.ReadCloser.Read(b)
	r.read += int64(n)
	r.progress.set(fmt.Sprintf("%s: %d of %d MiB", r.step, r.read>>20, r.size>>20))
	return n, err
}

// metered returns an opener whose passes report their progress as a step.
func (open opener) metered(p *progress, step string) opener {
	return func() (io.ReadCloser, int64, error) {
		r, size, err := open()
		if err != nil {
			return nil, 0, err
		}
		return &meteredReader{ReadCloser: r, progress: p, step: step, size: size}, size, nil
	}
}

// verifyBackup is openBackup that prints its progress.
func verifyBackup(ctx context.Context, arg string, skipHash bool, s Streams) (source, error) {
	s = s.synchronized()
	p := showProgress(s.Err)
	defer p.stop()
	return openSource(ctx, arg, skipHash, s, p)
}

// restoreFS is the file system of a restore. The restore reads one file, its copy of the backup, to build the
// node's state. restoreFS reports the progress of that read, and interrupts it after done is closed.
type restoreFS struct {
	vfs.FS

	done     <-chan struct{}
	progress *progress
}

// Open implements vfs.FS.
func (f restoreFS) Open(name string, options ...vfs.OpenOption) (vfs.File, error) {
	info, err := f.Stat(name)
	if err != nil {
		return nil, err
	}
	file, err := f.FS.Open(name, options...)
	if err != nil {
		return nil, err
	}
	return meteredFile{file, &meteredReader{ReadCloser: file, done: f.done, progress: f.progress, step: "building the node's state", size: info.Size()}}, nil
}

type meteredFile struct {
	vfs.File

	reader io.Reader
}

// Read implements io.Reader.
func (f meteredFile) Read(b []byte) (int, error) { return f.reader.Read(b) }

package syncfs

import (
	"context"
	"fmt"
	"sync"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
)

// The kernel releases closed files asynchronously, and an unmount drops the releases that are still queued. Those files
// would stay open in this process and keep the disk below busy, so Unmount waits for them.

// releaseTimeout bounds that wait.
const releaseTimeout = 10 * time.Second

var (
	_ fs.NodeOpener   = (*node)(nil)
	_ fs.NodeCreater  = (*node)(nil)
	_ fs.NodeFlusher  = (*node)(nil)
	_ fs.NodeReleaser = (*node)(nil)
)

// handles are the files and directories that the kernel has not released.
type handles struct {
	mu   sync.Mutex
	open map[fs.FileHandle]struct{}
}

// opened records a handle, unless it is nil.
func (s *handles) opened(h fs.FileHandle) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if h != nil {
		s.open[h] = struct{}{}
	}
}

func (s *handles) released(h fs.FileHandle) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.open, h)
}

func (s *handles) awaitReleased() error {
	for deadline := time.Now().Add(releaseTimeout); ; time.Sleep(time.Millisecond) {
		s.mu.Lock()
		open := len(s.open)
		s.mu.Unlock()
		if open == 0 {
			return nil
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("unmount: %d files are still open", open)
		}
	}
}

// Open opens a file.
func (n *node) Open(ctx context.Context, flags uint32) (fs.FileHandle, uint32, syscall.Errno) {
	h, out, errno := n.LoopbackNode.Open(ctx, flags)
	n.fs.handles.opened(h)
	return h, out, errno
}

// Create creates and opens a file.
func (n *node) Create(ctx context.Context, name string, flags, mode uint32, entry *fuse.EntryOut) (*fs.Inode, fs.FileHandle, uint32, syscall.Errno) {
	inode, h, out, errno := n.LoopbackNode.Create(ctx, name, flags, mode, entry)
	n.fs.handles.opened(h)
	return inode, h, out, errno
}

// Flush does nothing. The default duplicates the descriptor without O_CLOEXEC, so a process that starts at that
// moment would keep the file open.
func (*node) Flush(context.Context, fs.FileHandle) syscall.Errno { return fs.OK }

// Release closes a file.
func (n *node) Release(ctx context.Context, h fs.FileHandle) syscall.Errno {
	defer n.fs.handles.released(h)
	if file, ok := h.(fs.FileReleaser); ok {
		return file.Release(ctx)
	}
	return fs.OK
}

// Releasedir closes a directory.
func (d *dir) Releasedir(ctx context.Context, flags uint32) {
	d.directory.Releasedir(ctx, flags)
	d.fs.handles.released(d)
}

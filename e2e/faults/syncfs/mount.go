package syncfs

import (
	"errors"
	"os"
	"strconv"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
)

// mount serves root, and keeps its connection to the kernel from child processes.
//
// A direct mount of go-fuse opens /dev/fuse without O_CLOEXEC. If this process died, a node that had inherited the
// descriptor would keep the connection open, and wait on it in a sleep that even SIGKILL does not end.
func mount(at, source string, root fs.InodeEmbedder) (*fuse.Server, error) {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	server, err := fs.Mount(at, root, &fs.Options{
		DirectMountStrict: true, FsName: source, Name: "syncfs",
	})
	if err != nil {
		return nil, err
	}
	// go-fuse does not expose the descriptor.
	const descriptors = "/proc/self/fd/"
	entries, err := os.ReadDir(descriptors)
	if err != nil {
		return nil, errors.Join(err, server.Unmount())
	}
	for _, entry := range entries {
		target, _ := os.Readlink(descriptors + entry.Name()) // fails if the file has been closed since
		if fd, err := strconv.Atoi(entry.Name()); err == nil && target == "/dev/fuse" {
			syscall.CloseOnExec(fd)
		}
	}
	return server, nil
}

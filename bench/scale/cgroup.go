package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"
)

// hierarchy is a cgroup whose children can have CPU caps. The command never changes that cgroup itself.
type hierarchy struct {
	dir string
	v2  bool
}

// openHierarchy checks that the command can create cgroups in dir. If dir is empty, it tries the usual mount points.
func openHierarchy(dir string) (*hierarchy, error) {
	dirs := []string{dir}
	if dir == "" {
		dirs = []string{"/sys/fs/cgroup/cpu", "/sys/fs/cgroup"}
	}
	h, err := findHierarchy(dirs)
	if err == nil {
		err = h.probe()
	}
	if err != nil {
		return nil, fmt.Errorf("%w\nCPU caps need Linux, and permission to create cgroups with the CPU controller. Run as root, or name a writable "+
			"cgroup with -cgroup. With cgroup v2, its cgroup.subtree_control must list cpu. -latency needs no cgroups", err)
	}
	return h, nil
}

func findHierarchy(dirs []string) (*hierarchy, error) {
	for _, dir := range dirs {
		if _, err := os.Stat(filepath.Join(dir, "cpu.cfs_quota_us")); err == nil {
			return &hierarchy{dir: dir}, nil
		}
		controllers, _ := os.ReadFile(filepath.Join(dir, "cgroup.subtree_control")) // a missing file lists none
		if slices.Contains(strings.Fields(string(controllers)), "cpu") {
			return &hierarchy{dir: dir, v2: true}, nil
		}
	}
	return nil, fmt.Errorf("found no CPU controller in %s", strings.Join(dirs, " or "))
}

// probe creates, caps and removes an empty cgroup.
func (h *hierarchy) probe() error {
	g, err := h.create()
	if err != nil {
		return err
	}
	return errors.Join(g.limit(0.01, 100*time.Millisecond), g.remove())
}

// cgroup is a cgroup that this process has created.
type cgroup struct {
	dir string
	v2  bool
}

// create returns a new cgroup without a cap.
func (h *hierarchy) create() (cgroup, error) {
	dir, err := os.MkdirTemp(h.dir, fmt.Sprintf("latchkey-scale-%d-", os.Getpid()))
	if err != nil {
		return cgroup{}, fmt.Errorf("create a cgroup: %w", err)
	}
	return cgroup{dir: dir, v2: h.v2}, nil
}

// add moves a process into the cgroup.
func (g cgroup) add(pid int) error { return g.write("cgroup.procs", strconv.Itoa(pid)) }

// quota returns the CPU time per period that amounts to some cores.
func quota(cores float64, period time.Duration) time.Duration {
	return time.Duration(cores * float64(period)).Round(time.Microsecond)
}

// limit caps the cgroup at some cores in each period.
func (g cgroup) limit(cores float64, period time.Duration) error {
	quotaText := strconv.FormatInt(quota(cores, period).Microseconds(), 10)
	periodText := strconv.FormatInt(period.Microseconds(), 10)
	if g.v2 {
		return g.write("cpu.max", quotaText+" "+periodText)
	}
	if err := g.write("cpu.cfs_period_us", periodText); err != nil {
		return err
	}
	return g.write("cpu.cfs_quota_us", quotaText)
}

func (g cgroup) write(file, value string) error {
	return os.WriteFile(filepath.Join(g.dir, file), []byte(value), 0o644)
}

// remove deletes the cgroup. Its processes must have ended.
func (g cgroup) remove() error { return os.RemoveAll(g.dir) }

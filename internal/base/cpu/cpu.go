// Package cpu reads how much CPU the process has used, and how much it may use.
package cpu

import (
	"io/fs"
	"math"
	"os"
	"path"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// Reading is the process's CPU at one time. The zero value means that the system gives no reading.
type Reading struct {
	// Used is the user and system time since the process started.
	Used time.Duration
	// Cores is the lower of GOMAXPROCS and the cgroup's limit. GOMAXPROCS alone rounds a limit up, to at least two.
	Cores float64
}

var (
	root       = os.DirFS("/")
	ownCgroups = sync.OnceValue(func() []string { return cgroups(root) })
)

// Read returns the current reading. It follows a limit that changes while the process runs.
func Read() Reading {
	used, ok := processTime()
	if !ok {
		return Reading{}
	}
	return Reading{Used: used, Cores: min(float64(runtime.GOMAXPROCS(0)), limit(root, ownCgroups()))}
}

// cgroups returns the directories of the process's CPU cgroup and of its visible ancestors.
func cgroups(files fs.FS) (dirs []string) {
	kind, group := membership(files)
	for line := range strings.Lines(read(files, "proc/self/mountinfo")) {
		before, after, _ := strings.Cut(line, " - ")
		mount, super := strings.Fields(before), strings.Fields(after)
		if len(mount) < 5 || len(super) < 3 || super[0] != kind || kind == "cgroup" && !listsCPU(super[2]) {
			continue
		}
		// A container's mount may show only a part of the hierarchy.
		below, visible := strings.CutPrefix(group+"/", strings.TrimSuffix(mount[3], "/")+"/")
		if !visible || slices.Contains(strings.Split(below, "/"), "..") {
			continue
		}
		for below = path.Clean(below); ; below = path.Dir(below) {
			dirs = append(dirs, path.Join(".", mount[4], below))
			if below == path.Dir(below) {
				return dirs
			}
		}
	}
	return nil
}

// membership returns the file system type and the path of the process's CPU cgroup. If both versions are mounted,
// the controller belongs to version 1.
func membership(files fs.FS) (kind, group string) {
	for line := range strings.Lines(read(files, "proc/self/cgroup")) {
		switch fields := strings.SplitN(strings.TrimSpace(line), ":", 3); {
		case len(fields) < 3:
		case listsCPU(fields[1]):
			return "cgroup", fields[2]
		case fields[0] == "0":
			kind, group = "cgroup2", fields[2]
		}
	}
	return kind, group
}

func listsCPU(list string) bool { return slices.Contains(strings.Split(list, ","), "cpu") }

// limit returns the lowest limit of some cgroups in cores, or infinity.
func limit(files fs.FS, dirs []string) float64 {
	lowest := math.Inf(1)
	for _, dir := range dirs {
		quota, period, found := strings.Cut(read(files, dir+"/cpu.max"), " ")
		if !found {
			quota, period = read(files, dir+"/cpu.cfs_quota_us"), read(files, dir+"/cpu.cfs_period_us")
		}
		// No limit is "max" or -1.
		q, _ := strconv.ParseFloat(quota, 64)
		p, _ := strconv.ParseFloat(period, 64)
		if q > 0 && p > 0 {
			lowest = min(lowest, q/p)
		}
	}
	return lowest
}

// read returns a file's text, or "" if it cannot be read.
func read(files fs.FS, name string) string {
	text, _ := fs.ReadFile(files, name)
	return strings.TrimSpace(string(text))
}

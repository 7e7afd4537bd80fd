package cpu

import (
	"math"
	"testing"
	"testing/fstest"
)

func TestLimit(t *testing.T) {
	const (
		v2     = "30 25 0:26 / /cg rw shared:4 - cgroup2 cgroup2 rw\n"
		v1     = "31 25 0:27 / /set rw - cgroup cgroup rw,cpuset\n32 25 0:28 /docker/a /one rw - cgroup cgroup rw,cpu,cpuacct\n"
		groups = "proc/self/cgroup"
		mounts = "proc/self/mountinfo"
	)
	none := math.Inf(1)
	for name, c := range map[string]struct {
		files map[string]string
		want  float64
	}{
		"no cgroups":  {nil, none},
		"a container": {map[string]string{groups: "0::/\n", mounts: v2, "cg/cpu.max": "50000 100000\n"}, 0.5},
		"no limit":    {map[string]string{groups: "0::/\n", mounts: v2, "cg/cpu.max": "max 100000\n"}, none},
		"an ancestor": {map[string]string{groups: "0::/a/b\n", mounts: v2, "cg/a/b/cpu.max": "400 100", "cg/a/cpu.max": "150 100"}, 1.5},
		"outside":     {map[string]string{groups: "0::/../a\n", mounts: v2, "cg/cpu.max": "50 100"}, none},
		"version 1": {map[string]string{
			groups: "3:cpuset:/\n2:cpu,cpuacct:/docker/a/b\n0::/\n", mounts: v2 + v1,
			"one/b/cpu.cfs_quota_us": "-1\n", "one/b/cpu.cfs_period_us": "100\n", "one/cpu.cfs_quota_us": "25\n", "one/cpu.cfs_period_us": "100\n",
		}, 0.25},
		"another container": {map[string]string{
			groups: "2:cpu,cpuacct:/docker/ab\n", mounts: v1, "one/cpu.cfs_quota_us": "25", "one/cpu.cfs_period_us": "100",
		}, none},
	} {
		files := fstest.MapFS{}
		for path, text := range c.files {
			files[path] = &fstest.MapFile{Data: []byte(text)}
		}
		if got := limit(files, cgroups(files)); got != c.want {
			t.Errorf("%s: got %v cores, want %v", name, got, c.want)
		}
	}
}

//go:build integration && deploy && soak

package deploy

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"testing"

	"github.com/latchkey-db/latchkey/e2e/harness"
)

// The chart's default pods carry the full lock rate without an error, within their memory limit and their volumes.
func TestSustainedLoad(t *testing.T) {
	var memory, volume int64
	values := read(t, chart+"/values.yaml")
	for pattern, size := range map[string]*int64{`limits: \{memory: (\d+)Gi`: &memory, `size: (\d+)Gi`: &volume} {
		_, err := fmt.Sscan(regexp.MustCompile(pattern).FindStringSubmatch(values)[1], size)
		must(t, err)
		*size <<= 30
	}
	r := newRelease(t, fmt.Sprintf("extraArgs={--memory-limit-bytes=%d}", memory)) // in place of the pod's cgroup
	r.startAll()
	bench := exec.CommandContext(t.Context(), "go", "run", "../../bench/rounds", "-only=sustained", "-rounds=1", "-warmup=5s",
		"-for="+cmp.Or(os.Getenv("SUSTAINED_FOR"), "10m"))
	for i := range r.replicas() {
		bench.Args = append(bench.Args, fmt.Sprintf("-attach=%s,%d,%s", r.endpoint(i), r.servers[i].cmd.Process.Pid, r.volume("data-"+podName(i))))
	}
	bench.Stdout, bench.Stderr = os.Stdout, os.Stderr
	must(t, bench.Run())

	for i, server := range r.servers {
		_, err := get(t.Context(), "http://"+r.endpoint(i)+"/health") // fails under an alarm
		must(t, err)
		peak := (&harness.Process{T: t, Cmd: server.cmd}).PeakRSS()
		if peak > memory {
			t.Errorf("%s used %d bytes of memory, and its limit is %d", podName(i), peak, memory)
		}
	}
	for i, server := range r.servers {
		server.stop(os.Kill)
		var used int64
		_, err := fmt.Sscan(string(tool(t, "du", "-sB1", r.volume("data-"+podName(i)))), &used)
		must(t, err)
		if used > volume/2 { // the reserve and the size of the shard should stay free
			t.Errorf("%s uses %d bytes, more than half of its volume", podName(i), used)
		}
	}
}

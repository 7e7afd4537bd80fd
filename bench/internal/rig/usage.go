package rig

import (
	"os"
	"runtime/metrics"
	"strconv"
	"strings"
	"time"
)

// Usage has the counters of the load generator, its machine and the local servers.
type Usage struct {
	ClientCPU time.Duration `json:"client_cpu"`
	ServerCPU time.Duration `json:"server_cpu"`
	// Ticks is the time of all cores, IdleTicks the unused part, and StolenTicks the part that the hypervisor withheld.
	// All are 0 without /proc.
	Ticks       int64 `json:"ticks"`
	IdleTicks   int64 `json:"idle_ticks"`
	StolenTicks int64 `json:"stolen_ticks"`
	// Collections counts the generator's garbage collections.
	Collections int64 `json:"collections"`
}

// ReadUsage reads the counters, given the servers' process IDs.
func ReadUsage(servers []int) (Usage, error) {
	cycles := []metrics.Sample{{Name: "/gc/cycles/total:gc-cycles"}}
	metrics.Read(cycles)
	u := Usage{ClientCPU: OwnCPU(), Collections: int64(cycles[0].Value.Uint64())}
	if text, err := os.ReadFile("/proc/stat"); err == nil {
		u.Ticks, u.IdleTicks, u.StolenTicks = parseTicks(string(text))
	}
	for _, pid := range servers {
		used, err := CPU(pid)
		if err != nil {
			return u, err
		}
		u.ServerCPU += used
	}
	return u, nil
}

// parseTicks reads the first line of /proc/stat. The guest times after the steal time are part of the user times.
func parseTicks(text string) (all, idle, stolen int64) {
	const unused, awaitingIO, steal = 4, 5, 8
	fields := strings.Fields(text)
	if len(fields) <= steal {
		return 0, 0, 0
	}
	var ticks [steal + 1]int64
	for i := 1; i <= steal; i++ {
		ticks[i], _ = strconv.ParseInt(fields[i], 10, 64)
		all += ticks[i]
	}
	return all, ticks[unused] + ticks[awaitingIO], ticks[steal]
}

// Subtract leaves the usage since an earlier reading.
func (u *Usage) Subtract(earlier Usage) { u.add(earlier, -1) }

func (u *Usage) add(other Usage, sign int64) {
	u.ClientCPU += time.Duration(sign * int64(other.ClientCPU))
	u.ServerCPU += time.Duration(sign * int64(other.ServerCPU))
	u.Ticks += sign * other.Ticks
	u.IdleTicks += sign * other.IdleTicks
	u.StolenTicks += sign * other.StolenTicks
	u.Collections += sign * other.Collections
}

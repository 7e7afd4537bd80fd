package node

import (
	"cmp"
	"math"
	"os"
	"runtime/debug"

	"github.com/KimMachineGun/automemlimit/memlimit"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/node/config"
)

// limitsOf returns the budgets that the flags set, with the process's limits for the defaults.
func limitsOf(c *config.Config) budget.Limits {
	l := c.Budgets
	l.Memory, l.Files = cmp.Or(l.Memory, MemoryLimit()), fileLimit()
	return l
}

// MemoryLimit returns the lowest of the cgroup's limit, GOMEMLIMIT and the physical memory, or 0 if none is known.
func MemoryLimit() int64 {
	lowest := uint64(math.MaxInt64)
	if os.Getenv("GOMEMLIMIT") != "" { // otherwise the runtime's limit is a share of the cgroup's
		lowest = uint64(debug.SetMemoryLimit(-1))
	}
	for _, provider := range []memlimit.Provider{memlimit.FromCgroup, memlimit.FromSystem} {
		if limit, err := provider(); err == nil && limit > 0 {
			lowest = min(lowest, limit)
		}
	}
	if lowest == math.MaxInt64 {
		return 0
	}
	return int64(lowest)
}

// stateFiles bounds the open tables of the state store: Pebble's default, or half of the files that client
// connections leave free.
func stateFiles() int { return int(min(1000, fileLimit()/8)) }

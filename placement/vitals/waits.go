package vitals

import (
	"cmp"
	"slices"
	"time"
)

// LongWait describes a lock that counts in LongWaits.
type LongWait struct {
	Lock string `json:"lock"`
	// Prefix is that of the lock's quota, or empty.
	Prefix  string        `json:"prefix,omitempty"`
	Wait    time.Duration `json:"wait"`
	Waiters int           `json:"waiters"`
	// Holder names the oldest of the Holders, and Held is how long it has had the lock. All are zero during a lock delay,
	// and during a minimum hold whose holder has ended.
	Holder  string        `json:"holder,omitempty"`
	Holders int           `json:"holders,omitempty"`
	Held    time.Duration `json:"held,omitempty"`
	// WaitAtLeast and HeldAtLeast say that the time is only a lower bound.
	WaitAtLeast bool `json:"wait_at_least,omitempty"`
	HeldAtLeast bool `json:"held_at_least,omitempty"`
}

// AlternateTenants reorders a list so that the first element of each prefix comes first, then each second one, and so on.
func AlternateTenants[T any](list []T, prefixOf func(T) string) {
	type ranked struct {
		element T
		rank    int
	}
	all, seen := make([]ranked, len(list)), make(map[string]int)
	for i, element := range list {
		prefix := prefixOf(element)
		all[i] = ranked{element, seen[prefix]}
		seen[prefix]++
	}
	slices.SortStableFunc(all, func(a, b ranked) int { return cmp.Compare(a.rank, b.rank) })
	for i, r := range all {
		list[i] = r.element
	}
}

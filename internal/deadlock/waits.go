package deadlock

import "slices"

// EntryRef identifies a queue entry by its key and create revision. A deleted entry never returns, and the entries ahead
// of an entry were created before it.
type EntryRef struct {
	Key     string
	Created int64
}

// Before is an entry that is ahead of a waiter and in its way.
type Before struct {
	EntryRef
	// Client owns the entry. It is never empty, because the waits of an anonymous client are unknown.
	Client string
	// Permits is how many permits of the awaited semaphore the entry takes. It is 0 for a conflicting entry, which must
	// go.
	Permits int
}

// Wait is a queue entry on which calls of a client wait, as one node knows it.
type Wait struct {
	EntryRef
	Client, Lock string
	// Room is how many permits of the semaphore the entries ahead may take. It is 0 if the lock is not a semaphore.
	Room int
	// Before has the entries in its way. The wait may end if none of them stays.
	Before []Before
	// Calls has the IDs of the calls. No ID is ever reused.
	Calls []string
}

// Lasting returns the later waits, reduced to what the earlier report confirms. A wait that has the same call in both
// reports has lasted from the first to the second, and so has an entry that was in its way in both. All other waits may
// end.
func Lasting(earlier, later []Wait) []Wait {
	known := make(map[EntryRef][]Wait, len(earlier))
	for _, w := range earlier {
		known[w.EntryRef] = append(known[w.EntryRef], w)
	}
	lasting := make([]Wait, 0, len(later))
	for _, w := range later {
		var before []Before
		for _, was := range known[w.EntryRef] {
			if slices.ContainsFunc(w.Calls, func(call string) bool { return slices.Contains(was.Calls, call) }) {
				before = slices.DeleteFunc(slices.Clone(w.Before), func(b Before) bool { return !slices.Contains(was.Before, b) })
			}
		}
		w.Before = before
		lasting = append(lasting, w)
	}
	return lasting
}

// Package deadlock finds clients that wait for each other, so that none of them can get its lock. It is pure: it knows
// only its arguments.
//
// A client counts as one thread of work: while it waits, it releases nothing until one of its waits ends. So a queue entry
// stays for ever if its client waits and none of that client's waits can end. A wait cannot end while a conflicting entry
// ahead of it stays, or while the staying entries of its semaphore leave too few permits. Any entry that is not known to
// stay may go, because finding a deadlock late is better than reporting a false one.
//
// A client never waits for itself: its other entry in the queue may be left over from before a restart, and ends with its
// lease. For the same reason, a client's wait for a lock says nothing about its other entries in the same queue. So a
// deadlock takes at least two clients and two locks.
package deadlock

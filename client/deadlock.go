package client

import (
	"fmt"
	"strings"
	"time"

	"google.golang.org/grpc/status"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/fence"
)

// DeadlockError is returned to the most recent call in a wait-for cycle. To let the other clients
// proceed, release the caller's locks and start again.
type DeadlockError struct {
	// Cycle lists the clients, starting with the caller. Each waits for the next, which holds the lock or
	// is ahead in its queue. The last waits for the caller.
	Cycle []Waiting
}

// Waiting is a client in a deadlock.
type Waiting struct {
	// Client is the client's ID and Lock is the lock it waits for. A field is empty if the caller lacks
	// permission to read it.
	Client, Lock string
	// Token is the fencing token of its queue entry, and Waited is the age of that entry.
	Token  fence.Token
	Waited time.Duration
}

// Error describes the cycle.
func (e *DeadlockError) Error() string {
	told := make([]string, len(e.Cycle))
	for i, w := range e.Cycle {
		next := e.Cycle[(i+1)%len(e.Cycle)]
		told[i] = fmt.Sprintf("%s waits for %s behind %s", named(w.Client, "a client"), named(w.Lock, "a lock"), named(next.Client, "a client"))
	}
	return "client: deadlock: " + strings.Join(told, ", ")
}

// named returns a name, or what stands for one that is not told.
func named(name, unknown string) string {
	if name == "" {
		return unknown
	}
	return fmt.Sprintf("%q", name)
}

// deadlockOr returns the DeadlockError that a server has told of, or else its error as it is.
func deadlockOr(err error) error {
	for _, detail := range status.Convert(err).Details() {
		d, ok := detail.(*latchkeyv1.Deadlock)
		if !ok {
			continue
		}
		e := &DeadlockError{Cycle: make([]Waiting, len(d.GetCycle()))}
		for i, w := range d.GetCycle() {
			e.Cycle[i] = Waiting{
				Client: w.GetClientId(), Lock: w.GetLockKey(), Token: fence.Token(w.GetFencingToken()),
				Waited: time.Duration(w.GetWaitedMs()) * time.Millisecond,
			}
		}
		return e
	}
	return err
}

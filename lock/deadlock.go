package lock

import (
	"context"
	"errors"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/router"
)

// DeadlockError says that a call was ended because clients waited for each other, so that none of their locks would have
// become free. The call was the youngest of the waiting calls.
type DeadlockError struct {
	// Cycle lists the clients, starting with the caller. Each waited for the next, and the last for the first.
	Cycle []Waiting
}

// Error reports the number of clients.
func (e *DeadlockError) Error() string {
	return fmt.Sprintf("lock: deadlock: %d clients wait for each other", len(e.Cycle))
}

// Waiting is a client that waits in a deadlock.
type Waiting struct {
	// Client is the client ID. It is empty if the caller may read neither the lock that the client waits for nor the lock
	// that it blocks.
	Client string
	// Lock is the awaited lock, Token the fencing token that the client would get, and Since the time of its request. They
	// are empty if the caller may not read that lock.
	Lock  string
	Token int64
	Since Epoch
}

// toCaller redacts a DeadlockError. A caller that may not read a lock learns neither its name nor which clients use it.
func (s *Service) toCaller(ctx context.Context, err error) error {
	var d *DeadlockError
	if !errors.As(err, &d) {
		return err
	}
	visible := make([]Waiting, len(d.Cycle))
	// The caller waits for a lock in which the next client has an entry, and so on.
	before := s.mayRead(ctx, d.Cycle[len(d.Cycle)-1].Lock)
	for i, w := range d.Cycle {
		reads := s.mayRead(ctx, w.Lock)
		switch {
		case reads:
			visible[i] = w
		case before:
			visible[i] = Waiting{Client: w.Client}
		}
		before = reads
	}
	return &DeadlockError{visible}
}

// mayRead reports whether the caller is known to have permission to read a lock.
func (s *Service) mayRead(ctx context.Context, name string) bool {
	prefix := []byte(prefixOf([]byte(name)))
	_, err := s.store.Read(ctx, router.Query{Range: &pb.RangeRequest{Key: prefix, RangeEnd: keys.PrefixEnd(prefix), Limit: 1, KeysOnly: true}})
	return err == nil
}

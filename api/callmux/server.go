package callmux

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/admission/budget"
)

const (
	// MaxBatchBytes bounds a batch of calls. A batch of results exceeds it by at most one result.
	MaxBatchBytes = 64 << 10
	maxBatchCalls = 1024
	// writeTimeout is how long a client may take to read a batch of results.
	writeTimeout = 10 * time.Second
)

// Errors that end a stream.
var (
	ErrMalformed = errors.New("malformed lock stream")
	ErrLimit     = errors.New("the lock stream exceeds a limit")
	// ErrTooManyCalls is an ErrLimit.
	ErrTooManyCalls = fmt.Errorf("%w: a batch has too many calls; send at most %d", ErrLimit, maxBatchCalls)
)

// Peer is the connection of one stream, and the handler of its calls.
type Peer interface {
	// Receive returns the next batch, or io.EOF. It must return after Serve has.
	Receive() (*latchkeyv1.CallBatch, error)
	// Send queues a batch without blocking, and calls written when the transport no longer needs its memory.
	Send(batch *latchkeyv1.ResultBatch, written func()) error
	// WithToken returns a context whose calls use an auth token.
	WithToken(ctx context.Context, token string) context.Context
	// Run executes a call and fills in its result.
	Run(c *Call) error
	// GroupOf returns the key of the calls that a call can run with, or false. It must not wait.
	GroupOf(r *latchkeyv1.Call) (GroupKey, bool)
	// Admit returns the function that runs a group, or nil to have Run execute each call. It must not wait.
	Admit(g *Group) func()
}

// Config describes a node.
type Config struct {
	MemberID uint64
	// MaxGroup is the largest number of calls in a group.
	MaxGroup int
	// ShardOf returns the shard of a key.
	ShardOf func(key []byte) uint64
	// Barrier returns nil once the node is up to date with the shard of a key.
	Barrier func(ctx context.Context, key []byte) error
	// Stranded reports whether a shard's slow barrier is due to this node. Its context ends when the barrier passes.
	Stranded func(ctx context.Context, shard uint64) bool
	// KeyOf returns a key on the shard that a call needs, or nil.
	KeyOf func(r *latchkeyv1.Call) []byte
	// Responses is charged for refusals that a stream queues beyond one batch. If it is full, they fail with Overloaded.
	Responses  *budget.Budget
	Overloaded error
}

// Server has the state that the streams of a node share.
type Server struct {
	config  Config
	workers workers
	lag     *lag
	readers sync.WaitGroup
}

// NewServer returns a server, which the caller must close.
func NewServer(c Config) *Server { return &Server{config: c, lag: newLag(&c)} }

// Close waits for the server's goroutines. All calls of Serve must have returned.
func (s *Server) Close() {
	s.readers.Wait()
	s.lag.close()
	s.workers.close()
}

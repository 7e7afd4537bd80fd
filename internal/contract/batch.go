package contract

import (
	"context"
	"errors"
	"time"

	"google.golang.org/protobuf/proto"
)

// ErrDeclined is the outcome of a write that a batch has not made. It had no effect, and the caller makes it with
// the single call.
var ErrDeclined = errors.New("contract: the write cannot be part of a batch")

// MaxDeparture is how long the lock service waits for a command or a cleanup after its caller has gone.
const MaxDeparture = 10 * time.Second

// Write is one write of a batch.
type Write struct {
	// Request is a *lockcmd.Command with a key, or a *pb.TxnRequest that compares and deletes one key.
	Request proto.Message
	// Payload is the encoded request.
	Payload []byte
	// Result and Err are the outcome, as ApplyLock or Txn would return it. Both are nil until there is one.
	Result any
	Err    error
}

// Fail gives an error, which may be nil, to the writes that have no outcome yet.
func Fail(writes []*Write, err error) {
	for _, w := range writes {
		if w.Result == nil && w.Err == nil {
			w.Err = err
		}
	}
}

// Batcher makes independent writes of one caller to one shard together.
type Batcher interface {
	// BatchShard returns the shard of a key, or false if WriteBatch would decline all writes to it. It never waits.
	BatchShard(key []byte) (shard uint64, ok bool)
	// WriteBatch sets the outcome of every write. It declines a write that fails a check, needs another shard, would delay
	// the others for a key lock or needs a retry. It calls waiting before it waits for the shard, so that the caller can proceed with
	// the writes that are declined by then. It no longer changes those.
	WriteBatch(ctx context.Context, shard uint64, writes []*Write, waiting func())
}

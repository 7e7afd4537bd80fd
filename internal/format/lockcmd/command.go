package lockcmd

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/queue"
)

// EntryMark begins every value that matters to a lock's queue.
const EntryMark = queue.ValuePrefix

// Status is the outcome of a command. Only Applied changes anything.
type Status int

// The outcomes of a command.
const (
	// Applied means that all conditions held.
	Applied Status = iota + 1
	// Stale means that the key has another mod revision, or that a lease ID to grant is taken.
	Stale
	// Blocked means that a required Check, which is a try-lock's, failed. A waiter's entry is Applied, but not Clear.
	Blocked
	// NotResizable means that a lease cannot be resized in place and must be replaced.
	NotResizable
	// Unsupported means that the command was not proposed, because its keys and leases lie on several shards.
	Unsupported
	// Busy means that the lease of a command with SoleLock has a key, or belongs to another shard.
	Busy
	// NoLease means that the shard does not own the lease of the command's receipt.
	NoLease
	// SameReceipt and OtherReceipt are the outcomes of CompareReceipt. A lease without a receipt gives the latter.
	SameReceipt
	OtherReceipt
)

// Result is the response to a command.
type Result struct {
	Header *pb.ResponseHeader
	Status Status
	// Clear reports that the command had a Check and that no entry blocked its key.
	Clear bool
	// RenewedTTL is the session's TTL in seconds if the command confirms its renewal, and otherwise 0.
	RenewedTTL int64
}

// GetHeader returns the header, as etcd's responses do.
func (r *Result) GetHeader() *pb.ResponseHeader { return r.Header }

// Queue returns the span of the queue that the command's key belongs to.
func (c *Command) Queue() keys.Span {
	dir := keys.Directory(c.GetKey())
	return keys.Span{Start: dir, End: keys.PrefixEnd(dir)}
}

// OnlyReceipt reports whether the command concerns a lease's receipt and no key.
func (c *Command) OnlyReceipt() bool { return c.GetReceiptToken() != 0 && len(c.GetOps()) == 0 }

// SoleLease returns the lease that must have no key, or 0.
func (c *Command) SoleLease() int64 {
	if !c.GetSoleLock() || len(c.GetOps()) == 0 {
		return 0
	}
	return c.GetOps()[0].GetLease()
}

// Txn returns the command's condition on its key and its writes as a transaction.
func (c *Command) Txn() *pb.TxnRequest {
	return &pb.TxnRequest{
		Compare: []*pb.Compare{{
			Target: pb.Compare_MOD, Key: c.GetKey(), TargetUnion: &pb.Compare_ModRevision{ModRevision: c.GetModRevision()},
		}},
		Success: c.Writes(),
	}
}

// Writes returns the command's ops as operations of a transaction.
func (c *Command) Writes() []*pb.RequestOp { return new(writes).of(c.GetOps()) }

// AppendSpans appends the keys that the command reads and writes to lists that the caller can reuse.
func (c *Command) AppendSpans(reads, writes []keys.Span) (_, _ []keys.Span) {
	if c.OnlyReceipt() {
		return reads, writes
	}
	for _, op := range c.GetOps() {
		writes = append(writes, keys.Point(op.GetKey()))
	}
	if c.GetCheck() != nil {
		return append(reads, c.Queue()), writes
	}
	return append(reads, keys.Point(c.GetKey())), writes
}

// Attaches returns the existing leases that the command attaches keys to.
func (c *Command) Attaches() []int64 { return c.appendAttaches(nil) }

func (c *Command) appendAttaches(ids []int64) []int64 {
	for _, op := range c.GetOps() {
		if id := op.GetLease(); id != 0 && !c.creates(id) {
			ids = append(ids, id)
		}
	}
	return ids
}

func (c *Command) creates(id int64) bool {
	for _, l := range c.GetGrants() {
		if l.GetId() == id {
			return true
		}
	}
	return false
}

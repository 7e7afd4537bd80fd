package lease

import (
	"fmt"

	"github.com/cockroachdb/pebble/v2"
)

// A receipt is the fencing token of the last lock that a session has released. It lets the retry of that release tell its
// own success from a force-release. See docs/design/session-reuse.md.

// SetReceipt stores a lease's receipt, which must be positive. It fails with ErrNotFound if there is no such lease.
func (t *Table) SetReceipt(b *pebble.Batch, id, token int64) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.leases.get(id) == nil {
		return ErrNotFound
	}
	t.touchLocked(id)
	return t.setReceiptLocked(b, id, token)
}

func (t *Table) setReceiptLocked(b *pebble.Batch, id, token int64) error {
	if err := b.Set(t.idKey(kindReceipt, id), encodeCounter(uint64(token)), nil); err != nil {
		return fmt.Errorf("write the receipt of lease %x: %w", id, err)
	}
	t.attachments.put(id).receipt = token
	return nil
}

// Receipt returns a lease's receipt, or 0 if it has none.
func (t *Table) Receipt(id int64) int64 {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.receiptLocked(id)
}

func (t *Table) receiptLocked(id int64) int64 {
	if a := t.attachments.get(id); a != nil {
		return a.receipt
	}
	return 0
}

func (t *Table) loadReceipts(leases *idMap[entry], attachments *idMap[attachment]) error {
	return t.each(kindReceipt, func(id int64, rest, value []byte) error {
		if leases.get(id) == nil || len(rest) != 0 {
			return errCorrupt
		}
		token, err := decodeCounter(value)
		attachments.put(id).receipt = int64(token)
		return err
	})
}

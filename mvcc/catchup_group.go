package mvcc

import (
	"bytes"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

// lookup is a change whose event a catchUp has to read.
type lookup struct {
	key    []byte
	at     stamp
	loaded bool
	// event stays nil if the watcher does not want it.
	event *mvccpb.Event
	size  int
}

// add queues a change for loading, and flushes the queued changes if they are likely to fill the batch.
func (c *catchUp) add(key []byte, at stamp) error {
	if c.inJournal(at.rev) {
		// The change was already read from the journal. If its key was promoted only just now, c.versions lacks the record.
		return nil
	}
	c.group, c.largest = append(c.group, lookup{key: key, at: at}), max(c.largest, len(key))
	n := len(c.group)
	// The first event is loaded alone, to estimate the size of the others.
	if c.small || c.w.point || len(c.events) == 0 || c.revs+n >= maxCatchUpRevs || c.bytes+n*c.largest >= maxCatchUpBytes {
		return c.flush()
	}
	return nil
}

// flush moves the group's events into the batch in history order, until the batch is full.
func (c *catchUp) flush() error {
	if err := c.preload(); err != nil {
		return err
	}
	for i := range c.group {
		l := &c.group[i]
		if i > 0 && l.at.rev != c.group[i-1].at.rev && c.bytes >= maxCatchUpBytes {
			c.full, c.cut = true, l.at.rev
			break
		}
		if !l.loaded {
			if err := c.load(l); err != nil {
				return err
			}
		}
		if l.event != nil {
			c.emit(l)
		}
	}
	clear(c.group)
	c.group = c.group[:0]
	return nil
}

// preload loads the group's events in key order, because forward seeks are cheaper. It stops at the batch's
// byte bound, so an estimate that was too low wastes at most one batch of reads.
func (c *catchUp) preload() error {
	if len(c.group) < 2 {
		return nil
	}
	byKey := make([]*lookup, len(c.group))
	for i := range c.group {
		byKey[i] = &c.group[i]
	}
	slices.SortFunc(byKey, func(a, b *lookup) int { return bytes.Compare(a.key, b.key) })
	for i, size := 0, c.bytes; i < len(byKey) && size < maxCatchUpBytes; i++ {
		if err := c.load(byKey[i]); err != nil {
			return err
		}
		size += byKey[i].size
	}
	return nil
}

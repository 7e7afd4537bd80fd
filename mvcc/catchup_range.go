package mvcc

import (
	"bytes"
	"cmp"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// runRange reads the changes of a range. It scans history while enough changes match. Otherwise it seeks to the next
// change if the range has few keys, or looks the range up in slices of history that all watchers share.
func (c *catchUp) runRange() (err error) {
	if c.w.span.Empty() {
		c.from = c.to + 1
	}
	for err == nil && c.from <= c.to && c.room(c.from) {
		if slice, _ := c.cache.find(c.slices, c.from); slice != nil {
			err = c.readSlice(slice)
			continue
		}
		start := c.from
		if err = c.scan(); err == nil && c.from <= c.to && !c.full && !c.detached {
			err = c.skip(start)
		}
	}
	return err
}

// matchCredit is how many extra non-matching changes a history scan reads for each match before it tries to skip ahead.
const matchCredit = 8

// scan walks history in order until the batch is full, or too many changes lie outside the watched range.
func (c *catchUp) scan() (err error) {
	h, err := openHistory(c.s.db, c.s.layout, stamp{rev: c.from}, c.to)
	if err != nil {
		return err
	}
	defer func() { err = closeAfter(h, err) }()
	for credit := c.s.scanLimits.sparse; h.next(); credit-- {
		if credit <= 0 && h.at.rev != c.reading {
			c.from = h.at.rev
			return nil
		}
		if !c.room(h.at.rev) {
			return nil
		}
		if c.w.span.Contains(h.key) {
			credit += matchCredit
			if err := c.add(bytes.Clone(h.key), h.at); err != nil {
				return err
			}
		}
	}
	c.from = c.to + 1
	return h.err
}

// skip jumps ahead, by seeking or through a historySlice, after a scan from revision start found few matches.
func (c *catchUp) skip(start int64) error {
	if !c.tooManyKeys {
		if err := c.seek(); err != nil || !c.tooManyKeys {
			return err
		}
	}
	if c.quick || c.cache == nil || c.from > c.final {
		return nil
	}
	slice, gapEnd := c.cache.find(c.slices, start)
	if slice == nil {
		var err error
		if slice, err = c.s.readSlice(start, min(gapEnd, c.final)); err != nil {
			return err
		}
		c.cache.add(c.slices, slice)
		defer func() { c.work += len(slice.changes) }()
	}
	if slice.to < c.from {
		return nil
	}
	return c.readSlice(slice)
}

// seek advances c.from to the next change in the range by seeking in the versions of each key. If the range has too
// many keys, it sets c.tooManyKeys instead.
func (c *catchUp) seek() (err error) {
	l := c.s.layout
	iter, err := c.s.db.NewIter(l.spanBounds(c.w.span))
	if err != nil {
		return err
	}
	defer func() { err = closeAfter(iter, err) }()
	next := c.to + 1
	for n, ok := 0, iter.First(); ok; n++ {
		c.work++
		if n == c.s.scanLimits.seekKeys {
			c.tooManyKeys = true
			return nil
		}
		key, _, newest, err := l.splitVersion(nil, iter.Key())
		if err != nil {
			return err
		}
		if newest.rev >= c.from {
			// Seek to the key's oldest version at or after revision c.from. That takes SeekLT, because versions sort newest first.
			if !iter.SeekLT(l.appendVersion(nil, key, c.from-1, maxSub)) {
				return cmp.Or(iter.Error(), ErrCorrupt)
			}
			k := iter.Key()
			next = min(next, stampDesc(k[len(k)-stampLen:]).rev)
		}
		ok = iter.SeekGE(l.appendVersions(nil, keys.Next(key)))
	}
	c.from = next
	return iter.Error()
}

// readSlice reads the range's changes in a slice that contains c.from.
func (c *catchUp) readSlice(slice *historySlice) error {
	to := min(c.to, slice.to)
	for _, i := range slice.matches(c.w.span, c.from, to) {
		at := slice.changes[i].at
		if !c.room(at.rev) {
			return nil
		}
		if err := c.add(bytes.Clone(slice.key(i)), at); err != nil {
			return err
		}
	}
	c.from = to + 1
	return nil
}

package mvcc

import (
	"bytes"
	"cmp"
	"math"
	"slices"
)

// run reads events from c.from to c.to, until the batch is full or the work limit is reached. It scans the journal
// first, using at most half of each limit. It then reads the ordinary records of the revisions that this scan covered.
func (c *catchUp) run(st *state) error {
	c.current.cur = st.cur
	work, room := c.s.scanLimits.step, maxCatchUpBytes
	if c.quick {
		work = c.s.scanLimits.quick
	}
	if c.small {
		room = maxSmallBytes / 2
	}
	scan := journalScan{span: c.w.span, from: c.from, to: c.to, maxWork: work * journalPerRecord / 2}
	err := st.journal.scan(&scan, func(change *journalChange) bool {
		v := change.version()
		l := lookup{key: bytes.Clone(v.key), at: v.stamp()}
		// buildEvent fails only if its callback does, and this one cannot.
		_ = c.buildEvent(&l, v, func() (version, error) { return *change.created(), nil })
		c.journaled, c.revs, c.bytes = append(c.journaled, l), c.revs+1, c.bytes+l.size
		return c.revs < maxCatchUpRevs/2 && c.bytes < room/2
	})
	c.s.counters.scanned.Add(int64(scan.work / journalPerRecord))
	limited := scan.from <= scan.to
	c.discard = limited && c.quick
	if err == nil && !c.discard {
		c.to = scan.from - 1
		err = c.runRecords()
		c.mergeJournaled()
	}
	c.to, c.full, c.work = scan.to, c.full || limited, c.work+scan.work/journalPerRecord
	return err
}

func (c *catchUp) inJournal(rev int64) bool {
	_, found := slices.BinarySearchFunc(c.journaled, rev, func(l lookup, rev int64) int { return cmp.Compare(l.at.rev, rev) })
	return found
}

// mergeJournaled adds the journal's events below c.from to the batch.
func (c *catchUp) mergeJournaled() {
	if len(c.journaled) == 0 {
		return
	}
	events, subs, next := c.events, c.subs, 0
	c.events, c.subs = nil, nil
	takeBelow := func(rev int64) {
		for ; next < len(events) && events[next].Kv.ModRevision < rev; next++ {
			c.events = append(c.events, events[next])
			if c.w.opts.SubRevisions {
				c.subs = append(c.subs, subs[next])
			}
		}
	}
	for _, l := range c.journaled {
		if l.at.rev >= c.from || l.event == nil {
			c.bytes -= l.size
			continue
		}
		takeBelow(l.at.rev)
		c.events = append(c.events, l.event)
		if c.w.opts.SubRevisions {
			c.subs = append(c.subs, l.at.sub)
		}
	}
	takeBelow(math.MaxInt64)
}

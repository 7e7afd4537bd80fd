package sample

import (
	"bytes"
	"fmt"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/format/queue"
	"github.com/latchkey-db/latchkey/router/reports"
)

const (
	// stepWork bounds one step of a lockCheck, which delays the node's report. Passing a key in memory counts as 1.
	stepWork = 1 << 16
	// readWork is the work of reading a value, plus 1 for each readBytes of it.
	readWork  = 32
	readBytes = 256
)

// storedKeys is implemented by *mvcc.View.
type storedKeys interface {
	EachKey(span keys.Span, fn func(key []byte, lease int64) bool)
	Peek(key []byte) *mvccpb.KeyValue
}

// lockCheck searches a shard for the locks whose queues some split keys would divide. The samples miss a lock that is
// held but idle, such as an election. The search proceeds in bounded steps, so it is not a snapshot.
type lockCheck struct {
	// load and size are the keys to check.
	load reports.Advice
	size candidates
	// locked has each directory that one of the keys would divide. It is true once an entry has been found there.
	locked map[string]bool
	// rest covers the keys of those directories that remain to be searched.
	rest keys.Span
}

// newLockCheck starts the check of split keys for a shard. It ignores a queue that other shards share already.
func newLockCheck(shard keys.Span, load reports.Advice, size candidates) *lockCheck {
	c := &lockCheck{load: load, size: size, locked: make(map[string]bool)}
	var cover interval
	for _, cut := range slices.Concat(load.Cuts, size.cuts, []reports.Cut{{Key: load.Key}, {Key: size.key}}) {
		for dir := enclosing(cut.Key); len(dir) > 0; dir = enclosing(dir) {
			if span := (keys.Span{Start: dir, End: keys.PrefixEnd(dir)}); shard.Covers(span) {
				c.locked[string(dir)] = false
				cover.add(span)
			}
		}
	}
	c.rest = cover.Span
	return c
}

// enclosing returns the innermost directory that a split at key divides, or an empty one. A split at a directory's own
// name leaves it whole.
func enclosing(key []byte) []byte { return keys.Directory(key[:max(len(key)-1, 0)]) }

// step continues the search, and reports whether it is complete.
func (c *lockCheck) step(stored storedKeys) (done bool) {
	if len(c.locked) == 0 {
		return true
	}
	done, work := true, 0
	stored.EachKey(c.rest, func(key []byte, lease int64) bool {
		if work >= stepWork {
			c.rest.Start, done = key, false
			return false
		}
		work++
		dir := keys.Directory(key)
		if found, wanted := c.locked[string(dir)]; lease == 0 || found || !wanted {
			return true
		}
		kv := stored.Peek(key)
		if kv == nil { // the next step retries the read
			c.rest.Start, done = key, false
			return false
		}
		work += readWork + len(kv.Value)/readBytes
		c.locked[string(dir)] = queue.IsEntry(string(dir), kv)
		return true
	})
	return done
}

// divided returns the name of a lock that a split at key would divide, if one was found.
func (c *lockCheck) divided(key []byte) (name []byte, found bool) {
	for dir := enclosing(key); len(dir) > 0; dir = enclosing(dir) {
		if c.locked[string(dir)] {
			return bytes.TrimSuffix(dir, []byte("/")), true
		}
	}
	return nil, false
}

// outsideLocks drops the candidates that divide a lock. If the key does, the best-balanced remaining cut replaces it.
func (c *lockCheck) outsideLocks(all candidates) candidates {
	cuts := slices.DeleteFunc(slices.Clone(all.cuts), func(cut reports.Cut) bool {
		_, found := c.divided(cut.Key)
		return found
	})
	if _, found := c.divided(all.key); !found {
		return candidates{all.key, cuts}
	}
	if even := around(cuts, 0.5, 0.5-minSide); len(even) > 0 {
		return candidates{even[0].Key, cuts}
	}
	return candidates{}
}

// advice returns the result of a complete search.
func (c *lockCheck) advice() reports.Advice {
	a, load := c.load, c.outsideLocks(candidates{c.load.Key, c.load.Cuts})
	if name, found := c.divided(a.Key); found && load.key == nil {
		a.Obstacle = fmt.Sprintf("its writes lie among the keys of the lock %q, which a split would divide", name)
	}
	a.Key, a.Cuts = load.key, load.cuts
	a.SizeKey = c.outsideLocks(c.size).key
	return a
}

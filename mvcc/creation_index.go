package mvcc

import (
	"bytes"
	"cmp"

	"github.com/tidwall/btree"
)

// newCreationTree returns a tree that orders versions by directory, create revision and key. It has one version of each
// current key, but not necessarily the newest.
func newCreationTree() *tree {
	return btree.NewBTreeGOptions(func(a, b *item) bool {
		if c := bytes.Compare(a.directory(), b.directory()); c != 0 {
			return c < 0
		}
		if c := cmp.Compare(a.create, b.create); c != 0 {
			return c < 0
		}
		return bytes.Compare(a.key(), b.key()) < 0
	}, btree.Options{Degree: treeDegree, NoLocks: true})
}

// creationAt returns a search key for the first key of dir that was created at or after create. dir may be any bytes.
func (p *probe) creationAt(dir []byte, create int64) *item {
	it := p.of(dir)
	it.dirLen, it.create = it.keyLen, create
	return it
}

// creations is the creation index, which orders the current keys by directory and create revision. Most stores never
// need it, so the first request that could use it starts the build. Each applied batch then indexes some of the
// existing keys, in key order. Requests ignore the index until it is complete. Only the apply goroutine uses this type.
type creations struct {
	// tree is nil until the build starts.
	tree *tree
	// next is the key at which the build continues.
	// Invariant: tree has exactly the current keys below next, or all current keys once complete is set.
	next     []byte
	complete bool
	hint     btree.PathHint
}

// creationsStep is the number of existing keys that each batch indexes: about a millisecond's work.
const creationsStep = 4096

// covers reports whether the build has passed key, so that changes to it must update the tree.
func (c *creations) covers(key []byte) bool { return c.complete || bytes.Compare(key, c.next) < 0 }

// created updates the index for a new key, given its first version.
func (c *creations) created(it *item) {
	if c.covers(it.key()) {
		c.add(it)
	}
}

// add indexes a key. It shares the item, unless that could retain a long value or a value that rewritten does not drop.
func (c *creations) add(it *item) {
	if it.hasLongValue() || it.version > 1 && len(it.value()) > 0 {
		it = it.withValue(nil)
	}
	c.tree.SetHint(it, &c.hint)
}

// rewritten keeps the index from retaining the value of old, which is superseded. Only first versions have their values there.
func (c *creations) rewritten(old *item) {
	if old.version == 1 && len(old.value()) > 0 && c.covers(old.key()) {
		c.tree.SetHint(old.withValue(nil), &c.hint)
	}
}

// deleted updates the index for a deleted key, given its last live version.
func (c *creations) deleted(it *item) {
	if c.covers(it.key()) {
		c.tree.DeleteHint(it, &c.hint)
	}
}

// grow indexes the next n current keys.
func (c *creations) grow(cur *tree, n int) {
	if c.complete {
		return
	}
	if c.tree == nil {
		c.tree = newCreationTree()
	}
	c.complete = true
	cur.Ascend(new(probe).of(c.next), func(it *item) bool {
		if n == 0 {
			c.next, c.complete = it.key(), false
			return false
		}
		n--
		c.add(it)
		return true
	})
}

// working returns the Writer's mutable tree, or nil if the index is incomplete.
func (c *creations) working() *tree {
	if !c.complete {
		return nil
	}
	return c.tree
}

// published returns a copy of the tree for readers, or nil if the index is incomplete.
func (c *creations) published() *tree {
	if t := c.working(); t != nil {
		return t.Copy()
	}
	return nil
}

package mvcc

import (
	"bytes"
	"cmp"

	"github.com/tidwall/btree"

	"github.com/latchkey-db/latchkey/internal/base/keys"
)

// creation is the entry of one current key in the creation index. It is immutable.
type creation struct {
	key    []byte
	create int64
	// dir is the length of the key's directory.
	dir int
}

func (b *creation) directory() []byte { return b.key[:b.dir] }

// creationTree holds creations, ordered by directory, create revision and key.
type creationTree = btree.BTreeG[*creation]

func newCreationTree() *creationTree {
	return btree.NewBTreeGOptions(func(a, b *creation) bool {
		if c := bytes.Compare(a.directory(), b.directory()); c != 0 {
			return c < 0
		}
		if c := cmp.Compare(a.create, b.create); c != 0 {
			return c < 0
		}
		return bytes.Compare(a.key, b.key) < 0
	}, btree.Options{Degree: treeDegree, NoLocks: true})
}

func newCreation(it *item) *creation {
	return &creation{key: it.key, create: it.create, dir: len(keys.Directory(it.key))}
}

// creations is the creation index, which orders the current keys by directory and create revision. Most stores never
// need it, so the first request that could use it starts the build. Each applied batch then indexes some of the
// existing keys, in key order. Requests ignore the index until it is complete. Only the apply goroutine uses this type.
type creations struct {
	// tree is nil until the build starts.
	tree *creationTree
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
	if c.covers(it.key) {
		c.tree.SetHint(newCreation(it), &c.hint)
	}
}

// deleted updates the index for a deleted key, given its last live version.
func (c *creations) deleted(it *item) {
	if c.covers(it.key) {
		c.tree.DeleteHint(newCreation(it), &c.hint)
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
	cur.Ascend(&item{key: c.next}, func(it *item) bool {
		if n == 0 {
			c.next, c.complete = it.key, false
			return false
		}
		n--
		c.tree.SetHint(newCreation(it), &c.hint)
		return true
	})
}

// working returns the Writer's mutable tree, or nil if the index is incomplete.
func (c *creations) working() *creationTree {
	if !c.complete {
		return nil
	}
	return c.tree
}

// published returns a copy of the tree for readers, or nil if the index is incomplete.
func (c *creations) published() *creationTree {
	if t := c.working(); t != nil {
		return t.Copy()
	}
	return nil
}

package etcdsnapshot

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"io"

	"github.com/latchkey-db/latchkey/internal/format/backup"
)

// The layout of bbolt's pages. Integers have the machine's byte order.
const (
	headBytes    = 16 // id (8), flags (2), count (2), overflow (4)
	elementBytes = 16 // of a branch: pos (4), key size (4), page (8); of a leaf: flags (4), pos (4), key size (4), value size (4)
	branchFlag   = 1
	leafFlag     = 2
	bucketFlag   = 1  // of an element of a leaf
	bucketBytes  = 16 // root page (8), sequence (8); a bucket whose root is 0 has its one page after that

	metaBytes   = 64 // magic (4), version (4), page size (4), flags (4), root (16), free list (8), end (8), transaction (8), checksum (8)
	metaMagic   = 0xED0CDAED
	metaVersion = 2

	minPageSize = 1 << 10
	maxPageSize = 1 << 24
	// maxDepth is more than a tree of pages needs that a disk can hold.
	maxDepth = 64
)

// Is reports whether a file begins as a database of bbolt does.
func Is(in io.ReaderAt) bool {
	var head [headBytes + 4]byte
	_, err := in.ReadAt(head[:], 0)
	return err == nil && binary.NativeEndian.Uint32(head[headBytes:]) == metaMagic
}

// meta is one of the two pages at the start of a database. The newer one is current.
type meta struct {
	pageSize               uint32
	root, end, transaction uint64
}

var errMeta = fmt.Errorf("%w: its meta pages are invalid", backup.ErrDamaged)

// readMeta reads a meta page if it is whole.
func readMeta(in io.ReaderAt, at int64) (m meta, _ error) {
	var page [headBytes + metaBytes]byte
	if _, err := in.ReadAt(page[:], at); errors.Is(err, io.EOF) {
		return m, errMeta
	} else if err != nil {
		return m, backup.Unreadable(err)
	}
	b := page[headBytes:]
	sum := fnv.New64a()
	_, _ = sum.Write(b[:metaBytes-8]) // never fails
	if binary.NativeEndian.Uint32(b) != metaMagic || binary.NativeEndian.Uint32(b[4:]) != metaVersion || binary.NativeEndian.Uint64(b[metaBytes-8:]) != sum.Sum64() {
		return m, errMeta
	}
	m = meta{
		pageSize: binary.NativeEndian.Uint32(b[8:]), root: binary.NativeEndian.Uint64(b[16:]),
		end: binary.NativeEndian.Uint64(b[40:]), transaction: binary.NativeEndian.Uint64(b[48:]),
	}
	if m.pageSize < minPageSize || m.pageSize > maxPageSize || m.pageSize&(m.pageSize-1) != 0 {
		return m, errMeta
	}
	return m, nil
}

// findMeta returns the current meta page. Both must be intact: without the newer one, bbolt would use the state of the
// previous transaction.
func findMeta(in io.ReaderAt) (meta, error) {
	first, err := readMeta(in, 0)
	if err != nil {
		return first, err
	}
	second, err := readMeta(in, int64(first.pageSize))
	if second.transaction > first.transaction {
		return second, err
	}
	return first, err
}

// visitor receives the contents of a database in order. It must not retain the slices.
type visitor interface {
	// bucket precedes the records of a bucket.
	bucket(name []byte)
	// record receives the offset of value in the file.
	record(key, value []byte, offset uint64)
}

// openPages checks the meta pages of a database of size bytes.
func openPages(in io.ReaderAt, size int64) (*pages, error) {
	m, err := findMeta(in)
	if err != nil {
		return nil, err
	}
	if m.end > uint64(size)/uint64(m.pageSize) {
		return nil, fmt.Errorf("%w: the file is too short for %d pages of %d bytes", backup.ErrCut, m.end, m.pageSize)
	}
	return &pages{in: in, meta: m, size: uint64(m.pageSize), seen: make([]bool, m.end)}, nil
}

// walk checks all pages of the buckets, and passes their contents to a visitor. It can be called once.
// bbolt's reader is unsuitable: a wrong page number makes it crash or loop, and its memory map grows to the file's size.
func (w *pages) walk(to visitor) error {
	w.to = to
	return w.tree(w.meta.root, 0, true)
}

// pages goes through the pages of a database.
type pages struct {
	in   io.ReaderAt
	meta meta
	size uint64
	to   visitor
	// seen marks the visited pages, by number.
	seen  []bool
	order order
}

// order checks the order of a bucket's keys.
type order struct {
	// last is the previous key, or a lower bound of the next one.
	last  []byte
	bound bool
}

// rise reports whether key may come next. Keys on branches bound those below them.
func (o *order) rise(key []byte, branch bool) bool {
	c := bytes.Compare(key, o.last)
	ok := c > 0 || c == 0 && o.bound
	o.last, o.bound = bytes.Clone(key), branch
	return ok
}

// page is one with all of its overflow.
type page struct {
	id    uint64
	flags uint16
	count uint64
	bytes []byte
	// offset is the position of bytes in the file.
	offset uint64
}

func (p *page) damaged(format string, args ...any) error {
	return fmt.Errorf("%w: page %d %s", backup.ErrDamaged, p.id, fmt.Sprintf(format, args...))
}

// parse reads the head of a page.
func parse(b []byte, id, offset uint64) page {
	return page{id: id, flags: binary.NativeEndian.Uint16(b[8:]), count: uint64(binary.NativeEndian.Uint16(b[10:])), bytes: b, offset: offset}
}

// read reads a page that has not been visited.
func (w *pages) read(id uint64) (page, error) {
	none := page{id: id}
	// The first two are meta pages.
	if id < 2 || id >= uint64(len(w.seen)) {
		return none, none.damaged("is beyond the file's %d pages", len(w.seen))
	}
	var head [headBytes]byte
	if _, err := w.in.ReadAt(head[:], int64(id*w.size)); err != nil {
		return none, backup.Unreadable(err)
	}
	more := uint64(binary.NativeEndian.Uint32(head[12:]))
	if own := binary.NativeEndian.Uint64(head[:]); own != id {
		return none, none.damaged("has page ID %d", own)
	}
	if more >= uint64(len(w.seen))-id {
		return none, none.damaged("overflows by %d pages, beyond the file's %d pages", more, len(w.seen))
	}
	for i := id; i <= id+more; i++ {
		if w.seen[i] {
			return none, none.damaged("is referenced twice")
		}
		w.seen[i] = true
	}
	b := make([]byte, (more+1)*w.size)
	if _, err := w.in.ReadAt(b, int64(id*w.size)); err != nil {
		return none, backup.Unreadable(err)
	}
	return parse(b, id, id*w.size), nil
}

// element returns the offset of the data of element i, whose header gives pos, and checks that size bytes are there.
func (p *page) element(i, pos, size uint64) (from uint64, err error) {
	from = headBytes + i*elementBytes + pos
	if from+size > uint64(len(p.bytes)) {
		return 0, p.damaged("has an element of %d bytes at %d, beyond its end", size, from)
	}
	return from, nil
}

// head returns the fixed part of the element at an index.
func (p *page) head(i uint64) (b []byte, err error) {
	from, err := p.element(i, 0, elementBytes)
	if err != nil {
		return nil, err
	}
	return p.bytes[from : from+elementBytes], nil
}

// tree checks the subtree at a page, which belongs to the root bucket if buckets is set.
func (w *pages) tree(id uint64, depth int, buckets bool) error {
	p, err := w.read(id)
	switch {
	case err != nil:
		return err
	case p.flags == leafFlag:
		return w.leaf(&p, buckets)
	case p.flags != branchFlag || p.count == 0 || depth == maxDepth:
		return p.damaged("with flags %#x and %d elements is not a valid branch or leaf page", p.flags, p.count)
	}
	for i := range p.count {
		head, err := p.head(i)
		if err != nil {
			return err
		}
		size := uint64(binary.NativeEndian.Uint32(head[4:]))
		from, err := p.element(i, uint64(binary.NativeEndian.Uint32(head)), size)
		if err != nil {
			return err
		}
		if !w.order.rise(p.bytes[from:from+size], true) {
			return p.damaged("has keys out of order")
		}
		if err := w.tree(binary.NativeEndian.Uint64(head[8:]), depth+1, buckets); err != nil {
			return err
		}
	}
	return nil
}

// leaf checks a page of elements, which are buckets or none is.
func (w *pages) leaf(p *page, buckets bool) error {
	for i := range p.count {
		head, err := p.head(i)
		if err != nil {
			return err
		}
		keySize, size := uint64(binary.NativeEndian.Uint32(head[8:])), uint64(binary.NativeEndian.Uint32(head[12:]))
		from, err := p.element(i, uint64(binary.NativeEndian.Uint32(head[4:])), keySize+size)
		if err != nil {
			return err
		}
		if !w.order.rise(p.bytes[from:from+keySize], false) {
			return p.damaged("has keys out of order")
		}
		if flags := binary.NativeEndian.Uint32(head); buckets != (flags == bucketFlag) || flags > bucketFlag {
			return p.damaged("has an element with flags %#x", flags)
		}
		key, value, offset := p.bytes[from:from+keySize], p.bytes[from+keySize:from+keySize+size], p.offset+from+keySize
		if !buckets {
			w.to.record(key, value, offset)
			continue
		}
		w.to.bucket(key)
		if err := w.bucket(p, value, offset); err != nil {
			return err
		}
	}
	return nil
}

// bucket checks the bucket that an element of a page refers to.
func (w *pages) bucket(of *page, value []byte, offset uint64) error {
	outer := w.order
	defer func() { w.order = outer }()
	w.order = order{}
	if len(value) < bucketBytes {
		return of.damaged("has a bucket of %d bytes", len(value))
	}
	if root := binary.NativeEndian.Uint64(value); root != 0 {
		return w.tree(root, 0, false)
	}
	if len(value) < bucketBytes+headBytes {
		return of.damaged("has a bucket of %d bytes without a page", len(value))
	}
	p := parse(value[bucketBytes:], of.id, offset+bucketBytes)
	if p.flags != leafFlag {
		return of.damaged("has a bucket with flags %#x", p.flags)
	}
	return w.leaf(&p, false)
}

package raftlog

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"

	"github.com/lni/dragonboat/v4/raftpb"
)

// content is a segment with the bytes of its file.
type content struct {
	*segment
	data []byte
}

// read reads a segment's file.
func (l *Log) read(number uint64) (content, error) {
	path := l.opts.FS.PathJoin(l.opts.Dir, fileName(number))
	f, err := l.opts.FS.Open(path)
	if errors.Is(err, os.ErrNotExist) {
		return content{}, missing(path)
	}
	if err != nil {
		return content{}, fmt.Errorf("open %s: %w", path, err)
	}
	var data []byte
	info, err := f.Stat()
	if err == nil {
		data = make([]byte, info.Size())
		_, err = io.ReadFull(f, data)
	}
	if err != nil {
		return content{}, errors.Join(fmt.Errorf("read %s: %w", path, err), f.Close())
	}
	c := content{&segment{number: number, path: path, reader: f, filled: int64(len(data)), inherited: true}, data}
	c.id, _ = identify(data, 0, number)
	return c, nil
}

// recover reads the segments that are needed. numbers are those of all files.
func (l *Log) recover(numbers []uint64) error {
	if len(numbers) > 0 {
		l.number = numbers[0]
	}
	point, err := l.opts.readMarker()
	if err != nil {
		return err
	}
	newest, err := l.newest(numbers, point)
	if err != nil || newest.segment == nil {
		return err
	}
	bounds, err := l.replaySealed(newest, numbers)
	l.segments = append(l.segments, newest.segment)
	if err != nil {
		return err
	}
	if err := l.replay(newest, 0, bounds); err != nil {
		return err
	}
	if err := l.tolerate(point.checkEnd(newest.segment)); err != nil {
		return err
	}
	if id, _ := identify(newest.data, newest.end, newest.number); id == newest.id {
		l.opts.Discarded(newest.path, newest.end, errTorn)
	}
	if end := min(newest.end, newest.filled); newest.synced < end {
		newest.unsynced = bytes.Clone(newest.data[newest.synced:end])
	}
	for m, r := range l.replicas {
		if err := l.tolerate(r.check(m)); err != nil {
			return err
		}
	}
	return nil
}

// newest returns the newest segment whose first frame is intact. The result's segment is nil if
// there is none.
func (l *Log) newest(numbers []uint64, point syncPoint) (c content, err error) {
	var torn []string
	for _, number := range numbers {
		if c, err = l.read(number); err != nil {
			return content{}, err
		}
		if _, ok := readFrame(c.data, 0, c.id); ok && c.id>>randomBits == number {
			break
		}
		if at, damaged := findSynced(c.data, 0, number, c.id); damaged {
			err = l.tolerate(broken(c.path, 0, at))
		}
		if err = errors.Join(err, c.close()); err != nil {
			return content{}, err
		}
		torn, c = append(torn, c.path), content{}
	}
	err = point.checkBegun(l.opts, c.segment)
	if err == nil && c.segment == nil && l.opts.Made {
		err = noSegment(l.opts.Dir, torn)
	}
	if err = l.tolerate(err); err != nil {
		if c.segment != nil {
			err = errors.Join(err, c.close())
		}
		return content{}, err
	}
	for _, path := range torn {
		l.opts.Discarded(path, 0, errTorn)
	}
	return c, nil
}

// replaySealed replays the segments that the newest one needs, and returns the bounds for replaying that one.
func (l *Log) replaySealed(newest content, numbers []uint64) (*bounds, error) {
	lengths, b, err := l.readCheckpoint(newest, numbers)
	if err != nil {
		return nil, fmt.Errorf("check the checkpoint of %s: %w", newest.path, err)
	}
	for _, number := range slices.Sorted(maps.Keys(lengths)) {
		l.noteGap(number)
		c, err := l.read(number)
		if err != nil {
			if err := l.skip(err, true); err != nil {
				return nil, err
			}
			continue
		}
		l.segments = append(l.segments, c.segment)
		if err := l.replay(c, lengths[number], b); err != nil {
			return nil, err
		}
	}
	return b, nil
}

// replay applies the items of a segment. length is that of a sealed segment. It is 0 for the newest
// one, which ends at the first unreadable frame.
func (l *Log) replay(c content, length int64, b *bounds) error {
	for length == 0 || c.end < length {
		f, ok := readFrame(c.data, c.end, c.id)
		if !ok {
			err := c.unreadable(length)
			if err == nil {
				return nil // torn, or the end
			}
			if err := l.skip(err, c.end == 0); err != nil || !c.seekFrame() {
				return err
			}
			continue
		}
		seen := make(map[member]bool)
		if err := eachItem(f, func(i item) error { return l.replayItem(c.segment, i, seen, b) }); err != nil {
			return fmt.Errorf("read %s at offset %d: %w", c.path, c.end, err)
		}
		c.end, c.synced = f.next, max(c.synced, int64(min(f.synced, uint64(c.end))))
	}
	if c.end > length {
		return l.tolerate(fmt.Errorf("%w: %s ends at %d instead of %d; %s", ErrDamaged, c.path, c.end, length, remedy))
	}
	c.synced = c.end
	return nil
}

// replayItem applies one item of a segment. seen are the replicas that the frame's checkpoint has
// listed so far.
func (l *Log) replayItem(s *segment, i item, seen map[member]bool, b *bounds) error {
	r := l.replicas[i.member]
	if r == nil {
		r = &replica{first: 1}
	}
	switch i.kind {
	case kindSegment:
		return nil
	case kindCheckpoint:
		for m, r := range l.replicas {
			if !seen[m] {
				r.dropFrom(0)
				delete(l.replicas, m)
			}
		}
		return nil
	case kindRemoved:
		r.dropFrom(0)
		delete(l.replicas, i.member)
		return nil
	case kindRange:
		n, err := i.numbers(2)
		if err != nil {
			return err
		}
		// Earlier items may describe a replica that has since been removed, so keep only the entries.
		r = &replica{first: r.first, entries: r.entries}
		r.narrow(b.clip(i.member, n[0], n[1]))
		seen[i.member] = true
	case kindBootstrap:
		r.bootstrap = &raftpb.Bootstrap{}
		if err := r.bootstrap.Unmarshal(i.body); err != nil {
			return err
		}
	case kindState:
		var state raftpb.State
		if err := state.Unmarshal(i.body); err != nil {
			return err
		}
		r.state = state
	case kindSnapshot, kindInstalled:
		var ss raftpb.Snapshot
		if err := ss.Unmarshal(i.body); err != nil {
			return err
		}
		r.snapshot = ss
		if i.kind == kindInstalled {
			r.install(ss)
		}
	case kindEntries, kindCopied:
		if err := r.replayEntries(s, i, b); err != nil {
			return err
		}
	default:
		return fmt.Errorf("%w: it has items of kind %d", errNewer, i.kind)
	}
	l.replicas[i.member] = r
	return nil
}

// replayEntries records the positions of an item's entries.
func (r *replica) replayEntries(s *segment, i item, b *bounds) error {
	next := uint64(0)
	err := i.entries(func(index uint64, at int64, length uint32) error {
		needed, err := b.admit(s, i.member, r, index)
		if needed && err == nil {
			r.put(index, position{segment: s, at: at, length: length})
		}
		next = index + 1
		return err
	})
	if err == nil && next > 0 && i.kind == kindEntries {
		r.dropFrom(next)
	}
	return err
}

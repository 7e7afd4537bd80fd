package relay

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

const (
	// fragmentBytes bounds the part of a frame in one call, so that heartbeats and probes pass between the parts of a snapshot.
	fragmentBytes = 64 << 10
	// frameTimeout bounds the delivery of a relayed frame.
	frameTimeout = time.Minute
	// Bounds of a node's incomplete frames.
	maxPartialFrames = 1024
	maxPartialBytes  = 256 << 20
)

// sendFrame sends a frame on a detour, one fragment per round trip.
func (p *path) sendFrame(ctx context.Context, way *route, method byte, host string, frame []byte) error {
	ctx, cancel := context.WithTimeout(ctx, frameTimeout)
	defer cancel()
	id, offset := rand.Uint64(), 0
	for part := range slices.Chunk(frame, fragmentBytes) {
		header := encode(method, id, uint64(offset), uint64(len(frame)), uint64(len(host)))
		if _, err := result(p.send(ctx, way, slices.Concat(header, []byte(host), part))); err != nil {
			return err
		}
		offset += len(part)
	}
	return nil
}

// serveFragment delivers a frame with its last fragment. It reports whether the fragment was accepted.
func (n *Network) serveFragment(method byte, from uint64, r *reader) bool {
	id, offset, total, name := r.number(), r.number(), r.number(), r.length()
	if r.bad {
		return false
	}
	frame, ok := n.assembler.add(frameID{from, id}, offset, total, r.rest[name:])
	return ok && (frame == nil || n.deliver(method, string(r.rest[:name]), from, frame))
}

type frameID struct{ from, id uint64 }

// assembler joins fragments. The zero value is ready to use.
type assembler struct {
	mu      sync.Mutex
	partial map[frameID]*partialFrame
	bytes   int
}

type partialFrame struct {
	data   []byte
	expiry *time.Timer
}

// add appends a fragment, and returns the frame if it is complete. It rejects a gap, and a fragment beyond the bounds.
func (a *assembler) add(id frameID, offset, total uint64, part []byte) (frame []byte, ok bool) {
	if uint64(len(part)) == total {
		return part, true
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	f := a.partial[id]
	if f == nil && len(a.partial) < maxPartialFrames {
		f = &partialFrame{expiry: time.AfterFunc(frameTimeout, func() {
			a.mu.Lock()
			defer a.mu.Unlock()
			a.dropLocked(id)
		})}
		if a.partial == nil {
			a.partial = make(map[frameID]*partialFrame)
		}
		a.partial[id] = f
	}
	if f == nil || offset != uint64(len(f.data)) || a.bytes+len(part) > maxPartialBytes {
		a.dropLocked(id)
		return nil, false
	}
	f.data = append(f.data, part...)
	a.bytes += len(part)
	if uint64(len(f.data)) < total {
		return nil, true
	}
	a.dropLocked(id)
	return f.data, true
}

func (a *assembler) dropLocked(id frameID) {
	if f := a.partial[id]; f != nil {
		f.expiry.Stop()
		a.bytes -= len(f.data)
		delete(a.partial, id)
	}
}

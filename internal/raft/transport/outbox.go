package transport

import (
	"fmt"
	"slices"
	"sync"

	"github.com/lni/dragonboat/v4/raftpb"
)

const (
	// pieceBytes is the size at which entries are split into separate frames, called pieces. A piece's last entry may
	// exceed it. The size is chosen so that receiveQueueLen pieces just reach the byte limit of a follower's receive queue.
	pieceBytes = 256 << 10
	// maxBacklogBytes bounds the bytes of unsent entries per connection. Each follower may still queue pieceBytes at the limit.
	maxBacklogBytes = 128 << 20
)

// outbox adds flow control to one connection. Dragonboat sends a lagging follower many megabytes in one message, and
// repeats it after each heartbeat until it is acknowledged. The outbox sends such entries once, in pieces, and
// lets heartbeats, votes and the entries of other shards pass between the pieces.
//
// It only drops, delays, splits and joins messages. The follower rejects a gap, and the leader then sends again.
type outbox struct {
	conn      Conn
	followers *followers
	wg        sync.WaitGroup

	// turn is a FIFO lock that is held while a frame is built and sent. It protects the fields below.
	turn chan struct{}
	// backlogs holds the queued entries by shard ID. A shard gets a backlog when one of its messages does not fit into a frame.
	backlogs map[uint64]*backlog
	// waiting is the round-robin queue of the shards that may have unsent entries.
	waiting []uint64
	// draining is set while a goroutine sends the backlogs.
	draining bool
	// err is the first failure, after which nothing is sent.
	err error
}

func newOutbox(conn Conn, f *followers) *outbox {
	return &outbox{conn: conn, followers: f, turn: make(chan struct{}, 1), backlogs: make(map[uint64]*backlog)}
}

func (o *outbox) lock()   { o.turn <- struct{}{} }
func (o *outbox) unlock() { <-o.turn }

// send sends a batch with up to pieceBytes of its entries, and queues the others. It overwrites batch.Requests.
func (o *outbox) send(batch raftpb.MessageBatch) error {
	o.lock()
	defer o.unlock()
	now, room := batch.Requests[:0], pieceBytes
	for i := range batch.Requests {
		if m := &batch.Requests[i]; o.admitLocked(m, room) {
			room -= entryBytes(m.Entries)
			now = append(now, *m)
		}
	}
	o.writeLocked(batch, now)
	if len(o.waiting) > 0 && !o.draining {
		o.draining = true
		header := batch
		header.Requests = nil
		o.wg.Go(func() { o.drain(header) })
	}
	return o.err
}

// admitLocked reports whether to send m in the current frame, whose free space is room bytes. If so, it strips the
// entries that were already sent from m. If not, it has queued or dropped m.
func (o *outbox) admitLocked(m *raftpb.Message, room int) bool {
	if b := o.backlogs[m.ShardID]; b != nil && m.Term > b.unsent.Term {
		delete(o.backlogs, m.ShardID)
	}
	if m.Type != raftpb.Replicate {
		return true
	}
	b := o.backlogLocked(m.ShardID)
	related := b != nil && m.Term == b.unsent.Term && m.To == b.unsent.To && m.LogIndex >= b.start
	switch {
	case related && m.LogIndex <= b.end():
	case related && b.bytes > 0:
		return false // drop m: the follower would reject the gap before it, and a rejection discards the backlog
	case entryBytes(m.Entries) <= room:
		delete(o.backlogs, m.ShardID)
		return true
	default:
		f, _ := o.followers.of(m.ShardID, m.To, m.Term)
		b = newBacklog(*m, f.rejections)
		o.backlogs[m.ShardID] = b
	}
	b.add(m, max(maxBacklogBytes-o.queuedLocked(), pieceBytes-b.bytes))
	if b.bytes <= room {
		*m = b.take(b.bytes) // send m even without entries: the follower's response shows whether earlier ones were lost
		return true
	}
	if !slices.Contains(o.waiting, m.ShardID) {
		o.waiting = append(o.waiting, m.ShardID)
	}
	return false
}

// backlogLocked returns a shard's backlog without the acknowledged entries, or nil. A rejection discards the backlog.
func (o *outbox) backlogLocked(shardID uint64) *backlog {
	b := o.backlogs[shardID]
	if b == nil {
		return nil
	}
	f, sameTerm := o.followers.of(shardID, b.unsent.To, b.unsent.Term)
	if f.rejections != b.rejections {
		delete(o.backlogs, shardID)
		return nil
	}
	if sameTerm {
		b.dropTo(f.Match)
	}
	return b
}

func (o *outbox) queuedLocked() (bytes int) {
	for _, id := range o.waiting {
		if b := o.backlogs[id]; b != nil {
			bytes += b.bytes
		}
	}
	return bytes
}

// drain sends the backlogs round-robin, one frame per shard at a time, until all are empty.
func (o *outbox) drain(header raftpb.MessageBatch) {
	for more := true; more; {
		o.lock()
		id := o.waiting[0]
		o.waiting = o.waiting[1:]
		if b := o.backlogLocked(id); b != nil && b.bytes > 0 {
			o.writeLocked(header, []raftpb.Message{b.take(pieceBytes)})
			if b.bytes > 0 {
				o.waiting = append(o.waiting, id)
			}
		}
		more = len(o.waiting) > 0 && o.err == nil
		o.draining = more
		o.unlock()
	}
}

// writeLocked sends messages as one frame, and records a failure in o.err.
func (o *outbox) writeLocked(batch raftpb.MessageBatch, messages []raftpb.Message) {
	if o.err != nil || len(messages) == 0 {
		return
	}
	batch.Requests = messages
	frame, err := batch.Marshal()
	if err != nil {
		o.err = fmt.Errorf("encode messages: %w", err)
		return
	}
	o.err = o.conn.Send(frame)
}

// close drops the queued entries and closes the connection. It waits for the frame in flight, which ends with the
// connection's context at the latest.
func (o *outbox) close() {
	o.lock()
	o.err = errClosed
	o.unlock()
	o.wg.Wait()
	o.conn.Close()
}

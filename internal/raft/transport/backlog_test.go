package transport

import (
	"math/rand/v2"
	"testing"
	"testing/synctest"

	"github.com/lni/dragonboat/v4/raftpb"
)

// replicate returns a message with the entries after an index, from a log whose entry i has the term i/7.
func replicate(after, count uint64, cmd []byte) raftpb.Message {
	m := raftpb.Message{Type: raftpb.Replicate, ShardID: 1, To: 2, Term: 1000, LogIndex: after, LogTerm: after / 7}
	for i := after + 1; i <= after+count; i++ {
		m.Entries = append(m.Entries, raftpb.Entry{Index: i, Term: i / 7, Cmd: cmd})
	}
	return m
}

func TestOverlappingEntriesAreSentOnceAndInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var last uint64
		o := newOutbox(loopConn(func(frame []byte) error {
			var b raftpb.MessageBatch
			raftpb.MustUnmarshal(&b, frame)
			for _, m := range b.Requests {
				if m.LogIndex != last || m.LogTerm != last/7 || len(frame) > 2*pieceBytes {
					t.Errorf("after entry %d: index %d, term %d, %d bytes", last, m.LogIndex, m.LogTerm, len(frame))
				}
				for _, e := range m.Entries {
					if last++; e.Index != last {
						t.Errorf("entry %d, want %d", e.Index, last)
					}
				}
			}
			return nil
		}), &followers{})
		defer o.close()
		random, cmd := rand.New(rand.NewPCG(1, 2)), make([]byte, pieceBytes/8)
		var end uint64
		for after, count := uint64(0), uint64(30); end < 500; after, count = end-random.Uint64N(20), random.Uint64N(30) {
			if err := o.send(raftpb.MessageBatch{Requests: []raftpb.Message{replicate(after, count, cmd)}}); err != nil {
				t.Fatal(err)
			}
			end = max(end, after+count)
		}
		if synctest.Wait(); last != end {
			t.Errorf("%d of %d entries were sent", last, end)
		}
	})
}

func TestBacklogIsBoundedAndEndsWithItsTerm(t *testing.T) {
	o, cmd := newOutbox(nil, &followers{}), make([]byte, 1<<20)
	for after := uint64(0); after < 500; after += 10 {
		if m := replicate(after, 10, cmd); o.admitLocked(&m, pieceBytes) {
			t.Fatalf("the entries after %d overtook the backlog", after)
		}
	}
	if queued := o.queuedLocked(); queued < maxBacklogBytes || queued > maxBacklogBytes+2*len(cmd) {
		t.Errorf("%d bytes are queued", queued)
	}
	if !o.admitLocked(&raftpb.Message{Type: raftpb.RequestVoteResp, ShardID: 1, Term: 1001}, 0) || o.queuedLocked() != 0 {
		t.Errorf("%d bytes are queued in the next term", o.queuedLocked())
	}
}

package relay

import (
	"bytes"
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// A whole chunk in one call would hold up the heartbeats on a slow connection.
func TestLargeFramesTravelInFragments(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3)
		end{w: w, id: 3}.Handle(func(ctx context.Context, from uint64, request []byte) []byte {
			if len(request) > 100<<10 {
				t.Errorf("a call of %d bytes", len(request))
			}
			return w.nodes[3].serve(ctx, from, request)
		})
		want := bytes.Repeat([]byte("1234567"), 300_000)
		var got []byte
		w.nodes[2].HostWire("data").Listen(nil, func(_ uint64, frame []byte) bool {
			got = frame
			return true
		})
		w.set(1, 2, cut)
		time.Sleep(2 * election)
		chunks, _ := w.nodes[1].HostWire("data").ConnectSnapshot(t.Context(), 2)
		if err := chunks.Send(want); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%d of %d bytes arrived: %v", len(got), len(want), err)
		}
	})
}

func TestIncompleteFramesAreDropped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var a assembler
		for id := range uint64(maxPartialFrames + 1) {
			if _, ok := a.add(frameID{1, id}, 0, 3, []byte("a")); ok != (id < maxPartialFrames) {
				t.Fatalf("frame %d accepted: %v", id, ok)
			}
		}
		if _, ok := a.add(frameID{1, 0}, 2, 3, []byte("c")); ok {
			t.Error("a gap was accepted")
		}
		synctest.Sleep(frameTimeout)
		if len(a.partial) > 0 || a.bytes > 0 {
			t.Errorf("%d frames with %d bytes are left", len(a.partial), a.bytes)
		}
	})
}

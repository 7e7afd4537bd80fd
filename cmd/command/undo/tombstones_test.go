package undo

import (
	"slices"
	"testing"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/latchkeytest"
)

func TestTombstonesOfLaterBatches(t *testing.T) {
	server, ctx := latchkeytest.Start(t, "--initial-splits=c"), t.Context()
	flicker := func(key string) int64 {
		_, put := server.Client.Put(ctx, key, "")
		resp, err := server.Client.Delete(ctx, key)
		if put != nil || err != nil {
			t.Fatal(put, err)
		}
		return resp.Header.Revision
	}
	for _, room := range []int{0, 2 * rememberedOverhead, maxRememberedBytes} {
		base := flicker("b") // precedes the plan
		stones := newTombstones(NewStore(server.Client.ActiveConnection(), time.Minute, func(string) {}), base, []byte("f"), false)
		stones.room = room
		var got []string
		for _, step := range []struct{ deleted, batch string }{{"d", "a"}, {"e", "b"}, {"c", "c"}, {"x", "d"}, {"x", "e"}} {
			now := flicker(step.deleted)
			batch := keys.Span{Start: []byte(step.batch), End: keys.Next([]byte(step.batch))}
			if err := stones.visitDeleted(ctx, batch, map[string]bool{step.batch: true}, now, func(key string) { got = append(got, key) }); err != nil {
				t.Fatal(err)
			}
			// With enough room, no batch reads the earlier history again.
			if room == maxRememberedBytes {
				if _, err := server.Client.Compact(ctx, now); err != nil {
					t.Fatal(err)
				}
			}
		}
		if stones.close(); !slices.Equal(got, []string{"c", "d", "e"}) {
			t.Errorf("room for %d bytes: got %q", room, got)
		}
	}
}

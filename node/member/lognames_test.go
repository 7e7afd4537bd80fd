package member

import (
	"errors"
	"log/slog"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/latchkey-db/latchkey/internal/datadir"
	"github.com/latchkey-db/latchkey/internal/raft"
	"github.com/latchkey-db/latchkey/system"
)

func TestLogNames(t *testing.T) {
	const east, west = 0xaaaa1111aaaa1111, 0xbbbb2222bbbb2222
	var (
		out   strings.Builder
		names LogNames
	)
	log := names.Logger(slog.New(slog.NewTextHandler(&out, nil)))
	logs := func(want string, log *slog.Logger, attrs ...slog.Attr) {
		t.Helper()
		out.Reset()
		log.LogAttrs(t.Context(), slog.LevelInfo, "m", attrs...)
		if _, got, _ := strings.Cut(out.String(), "msg=m "); got != want+"\n" {
			t.Errorf("got %swant %s", got, want)
		}
	}
	node := slog.String("node", "bbbb2222bbbb2222")
	logs("node.id=bbbb2222bbbb2222 via=bbbb2222bbbb2222", log, node, slog.String("via", "bbbb2222bbbb2222"))

	db, err := pebble.Open("", &pebble.Options{FS: vfs.NewMem()})
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	r := newRoster(datadir.Identity{NodeID: east, Nodes: []datadir.Member{{ID: east, Name: "east"}, {ID: west, Name: "west"}}}, datadir.Member{})
	if r.system, err = system.Open(db, raft.Prefix(1, 1)); err != nil {
		t.Fatal(err)
	}
	names.Use(r)

	logs("node.name=west node.id=bbbb2222bbbb2222", log, node)
	logs("node.name=west node.id=bbbb2222bbbb2222", log.With(node))
	logs("node.id=c", log, slog.String("node", "c"))
	logs("shard=2 replica=1 node.name=east node.id=aaaa1111aaaa1111", log, slog.Uint64("shard", 2), slog.Uint64("replica", 1))
	logs(`error="node bbbb2222bbbb2222 (west) refused cccc3333cccc3333"`, log, slog.Any("error", errors.New("node bbbb2222bbbb2222 refused cccc3333cccc3333")))
	logs(`text="[00002:00001] (east) voted for n00002 (west), not n00003"`, log, slog.String("text", "[00002:00001] voted for n00002, not n00003"))
	logs(`text=n00002`, log, slog.String("text", "n00002"))
	logs(`from="`+HostID(dataHost, west)+` (west)"`, log, slog.String("from", HostID(dataHost, west)))
	logs(`hashes="[aaaa1111aaaa1111 (east): 1]"`, log, slog.Any("hashes", []string{"aaaa1111aaaa1111: 1"}))
	logs("key=bbbb2222bbbb2222", log, slog.String("key", "bbbb2222bbbb2222")) // a user's text
}

package mvcc

import (
	"fmt"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

func TestWatchOfAnUnchangedKeyPassesACompaction(t *testing.T) {
	// Each step takes a revision, starting at 2. "p" puts the key, "d" deletes it, and "." changes another key. The watcher starts at 4,
	// and the compaction is at 6.
	const compacted = "1: compacted 6 header 0\n"
	for _, c := range []struct {
		name, steps, want string
		noPut             bool
	}{
		{name: "unchanged", steps: "p....."},
		{name: "changed just before the start", steps: "pp...."},
		{name: "deleted after the compaction", steps: "p....d", want: "1: DELETE k@7 (was v@2) header 7\n"},
		{name: "created again after the compaction", steps: "p....dp", want: "1: DELETE k@7 (was v@2) PUT k@8 header 8\n"},
		{name: "changed after the compaction", steps: "p....p", want: "1: PUT k@7 (was v@2) header 7\n"},
		{name: "changed at the start", steps: "p.p...", want: compacted},
		{name: "changed at the compaction", steps: "p...p.", want: compacted},
		{name: "changed before and after the compaction", steps: "p..p.p", want: compacted},
		{name: "deleted", steps: "p..d..", want: compacted},
		{name: "deleted at the compaction", steps: "p...d.", want: compacted},
		{name: "created again", steps: "p.dp..", want: compacted},
		{name: "created and deleted", steps: "..pd..", want: compacted},
		{name: "never created", steps: "......", want: compacted},
		{name: "changed, without puts", steps: "p..p.d", noPut: true, want: "1: DELETE k@7 (was v@5) header 7\n"},
		{name: "created again, without puts", steps: "p.dp..", noPut: true, want: compacted},
	} {
		for _, key := range []string{"k", "l/1"} { // the second is stored in the journal
			t.Run(fmt.Sprint(c.name, " ", key), func(t *testing.T) {
				e := memEnv(t)
				for _, step := range c.steps {
					switch step {
					case 'p':
						e.putQueued(key)
					case 'd':
						e.del(key, "")
					default:
						e.put("other", "v")
					}
				}
				mustSucceed(t, e.compact(6))
				watch := func(o WatchOptions) string {
					g := e.s.NewGroup()
					defer g.Close()
					o.Key, o.Start, o.PrevKV, o.NoPut = []byte(key), 4, true, c.noPut
					g.Add(1, o)
					return strings.ReplaceAll(drain(t, g), key+"@", "k@")
				}
				equal(t, "before the physical compaction", watch(WatchOptions{SkipUnchanged: true}), c.want)
				e.compactAllPhysically()
				mustSucceed(t, e.s.Reload())
				equal(t, "after it", watch(WatchOptions{SkipUnchanged: true}), c.want)
				equal(t, "without the option", watch(WatchOptions{}), compacted)
				equal(t, "a range", watch(WatchOptions{SkipUnchanged: true, End: []byte("m")}), compacted)
			})
		}
	}
}

// putQueued puts a key. If it is in a directory, the put is that of a queue entry.
func (e *env) putQueued(key string) {
	e.t.Helper()
	r, o := &pb.PutRequest{Key: []byte(key), Value: []byte("v")}, Opts{ShortLived: strings.Contains(key, "/")}
	if o.ShortLived {
		r.Lease = 1
	}
	e.apply(func(w *Writer) {
		if _, err := w.Put(r, o); err != nil {
			e.t.Fatalf("put: %v", err)
		}
	})
}

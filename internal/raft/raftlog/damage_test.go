package raftlog

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/lni/dragonboat/v4/raftpb"
	"github.com/lni/vfs"

	"github.com/latchkey-db/latchkey/internal/test/testenv"
)

// appendEntries saves committed entries of replica 1 of shard 1, one per frame.
func appendEntries(t *testing.T, l *Log, from, to uint64) {
	t.Helper()
	for index := from; index <= to; index++ {
		err := l.SaveRaftState([]raftpb.Update{{
			ShardID: 1, ReplicaID: 1, Term: 1, Commit: index - 1,
			EntriesToSave: []raftpb.Entry{{Index: index, Term: 1, Cmd: []byte(strings.Repeat("x", 200))}},
		}}, 1)
		if err != nil {
			t.Fatal(err)
		}
	}
}

// killedLog returns the files of a killed log that has several segments, the last of them well filled.
func killedLog(t *testing.T) (fs vfs.FS, entries uint64) {
	t.Helper()
	fs = vfs.NewMem()
	l := open(t, fs)
	for len(l.segments) < 3 || l.last().end < 3<<10 {
		entries++
		appendEntries(t, l, entries, entries)
	}
	if err := l.closeFiles(); err != nil {
		t.Fatal(err)
	}
	return fs, entries
}

// damages change a file's content; nil removes the file.
var damages = map[string]func([]byte) []byte{
	"missing":    func([]byte) []byte { return nil },
	"empty":      func(b []byte) []byte { return b[:0] },
	"zeroed":     func(b []byte) []byte { return make([]byte, len(b)) },
	"halved":     func(b []byte) []byte { return b[:used(b)/2] },
	"half zero":  func(b []byte) []byte { clear(b[used(b)/2:]); return b },
	"last frame": func(b []byte) []byte { b[used(b)-1] ^= 1; return b },
}

func used(b []byte) int { return len(strings.TrimRight(string(b), "\x00")) }

func damage(t *testing.T, fs vfs.FS, path string, change func([]byte) []byte) {
	t.Helper()
	if b := change(readFile(t, fs, path)); b != nil {
		writeFile(t, fs, path, b)
	} else if err := fs.Remove(path); err != nil {
		t.Fatal(err)
	}
}

func TestDamagedSegmentIsRefusedAndSalvaged(t *testing.T) {
	for name, change := range damages {
		for segment := range 3 {
			t.Run(fmt.Sprint(name, segment), func(t *testing.T) {
				fs, entries := killedLog(t)
				path := files(t, fs)[segment]
				damage(t, fs, path, change)
				for _, readOnly := range []bool{true, false, false} { // a refusal keeps the evidence
					_, err := Open(Options{FS: fs, Dir: testDir, Made: true, ReadOnly: readOnly})
					if !errors.Is(err, ErrDamaged) || !strings.Contains(err.Error(), path) || !strings.Contains(err.Error(), remedy) {
						t.Fatalf("Open: %v", err)
					}
				}
				l, err := Open(Options{FS: fs, Dir: testDir, ReadOnly: true, Salvage: true})
				if err != nil || !errors.Is(l.Damage(), ErrDamaged) {
					t.Fatalf("salvage: %v", err)
				}
				last := l.Contiguous(1, 1, 0)
				got, _, err := l.IterateEntries(nil, 0, 1, 1, 1, entries+1, 1<<30)
				if err != nil || uint64(len(got)) != last || last >= entries || last < 10*uint64(segment) {
					t.Errorf("salvaged %d of %d entries, and read %d: %v", last, entries, len(got), err)
				}
				if segment < 2 && l.Contiguous(1, 1, entries-5) != entries {
					t.Error("the entries after the damage were not salvaged")
				}
			})
		}
	}
}

// A lost frame may have replaced uncommitted entries, so a salvaged log must not join them to later ones.
func TestSalvageDropsEntriesThatMayBeReplaced(t *testing.T) {
	fs := vfs.NewMem()
	l := open(t, fs)
	appendEntries(t, l, 1, 3)
	replacement := l.last().end
	for index := uint64(3); index <= 5; index++ {
		u := raftpb.Update{ShardID: 1, ReplicaID: 1, Term: 2, Commit: 2, EntriesToSave: []raftpb.Entry{{Index: index, Term: 2}}}
		if err := l.SaveRaftState([]raftpb.Update{u}, 1); err != nil {
			t.Fatal(err)
		}
	}
	damage(t, fs, l.last().path, func(b []byte) []byte { b[replacement] ^= 1; return b })
	l, err := Open(Options{FS: fs, Dir: testDir, ReadOnly: true, Salvage: true})
	if err != nil {
		t.Fatal(err)
	}
	if before, after := l.Contiguous(1, 1, 0), l.Contiguous(1, 1, 3); before != 2 || after != 5 {
		t.Errorf("the runs of entries end at %d and %d, want 2 and 5", before, after)
	}
}

func TestSalvageAfterALostSnapshotRecord(t *testing.T) {
	const index = 10_000_000
	fs := vfs.NewMem()
	l := open(t, fs)
	appendEntries(t, l, 1, 3)
	lost := l.last().end
	if err := l.SaveRaftState([]raftpb.Update{{ShardID: 1, ReplicaID: 1, Snapshot: raftpb.Snapshot{Index: index, Term: 1}}}, 1); err != nil {
		t.Fatal(err)
	}
	appendEntries(t, l, index+1, index+2)
	damage(t, fs, l.last().path, func(b []byte) []byte { b[lost] ^= 1; return b })
	l, err := Open(Options{FS: fs, Dir: testDir, ReadOnly: true, Salvage: true})
	if err != nil || l.Contiguous(1, 1, index) != index+2 {
		t.Errorf("the entries after the snapshot were not salvaged: %v", err)
	}
}

// The lost checkpoint has the only copy of an entry that replaced one in an older segment.
func TestSalvageAfterALostCheckpoint(t *testing.T) {
	fs := vfs.NewMem()
	l := open(t, fs)
	save := func(index, term uint64, size int) {
		u := raftpb.Update{ShardID: 2, ReplicaID: 1, Term: term, Commit: term - 1, EntriesToSave: []raftpb.Entry{{Index: index, Term: term, Cmd: make([]byte, size)}}}
		if err := l.SaveRaftState([]raftpb.Update{u}, 1); err != nil {
			t.Fatal(err)
		}
	}
	next := uint64(1)
	fill := func() {
		for number := l.number; l.number == number; next++ {
			appendEntries(t, l, next, next)
		}
	}
	save(1, 1, 10)
	fill()
	save(1, 2, 10) // replaces the entry, in a segment that the second keeps alive
	save(2, 2, 4<<10)
	fill()
	l.mu.Lock()
	l.replicas[member{2, 1}].dropFrom(2)
	l.mu.Unlock()
	fill() // its roll copies the replacement
	copied := l.last().path
	fill()
	l.closeFiles()
	damage(t, fs, copied, damages["missing"])
	l, err := Open(Options{FS: fs, Dir: testDir, ReadOnly: true, Salvage: true})
	if err != nil {
		t.Fatal(err)
	}
	if got, _, err := l.IterateEntries(nil, 0, 2, 1, 1, 2, 1<<20); err != nil || len(got) != 0 {
		t.Errorf("salvaged the replaced entry: %v, %v", got, err)
	}
}

func TestDamagedMarkerIsReplaced(t *testing.T) {
	for name, change := range damages {
		t.Run(name, func(t *testing.T) {
			fs, entries := killedLog(t)
			damage(t, fs, fs.PathJoin(testDir, markerName), change)
			l := open(t, fs)
			if got := l.Contiguous(1, 1, 0); got != entries {
				t.Errorf("%d of %d entries", got, entries)
			}
			l.closeFiles()
			damage(t, fs, l.last().path, damages["missing"])
			if _, err := Open(Options{FS: fs, Dir: testDir}); !errors.Is(err, ErrDamaged) {
				t.Errorf("the new marker missed a lost segment: %v", err)
			}
		})
	}
}

// An earlier release ignores the marker, which then lags by whole segments.
func TestStaleMarkerAndTornWrite(t *testing.T) {
	fs := vfs.NewMem()
	l, path := open(t, fs), fs.PathJoin(testDir, markerName)
	appendEntries(t, l, 1, 2)
	stale := readFile(t, fs, path)
	appendEntries(t, l, 3, 32)
	l.closeFiles()
	writeFile(t, fs, path, stale)
	damage(t, fs, l.last().path, damages["last frame"])
	var discarded []string
	again, err := Open(Options{FS: fs, Dir: testDir, Made: true, Discarded: func(path string, _ int64, _ error) { discarded = append(discarded, path) }})
	if err != nil {
		t.Fatal(err)
	}
	if got := again.Contiguous(1, 1, 0); got != 31 || !slices.Equal(discarded, []string{l.last().path}) {
		t.Errorf("%d entries; discarded %q", got, discarded)
	}
}

// thinFS fails one fsync of a file as ext4 does on a full thin volume. The unsynced bytes stay readable
// until reboot, but neither they nor later writes to the same offsets reach the disk.
type thinFS struct {
	vfs.FS

	// left counts the fsyncs before the one that fails.
	left int
	// lost holds by path the content that the disk keeps at some offsets.
	lost map[string]map[int64]byte
}

type thinFile struct {
	vfs.File

	fs   *thinFS
	path string
	// before is the content that the unsynced writes replaced.
	before map[int64]byte
}

func (fs *thinFS) Create(path string) (vfs.File, error) {
	delete(fs.lost, path)
	f, err := fs.FS.Create(path)
	return &thinFile{f, fs, path, map[int64]byte{}}, err
}

func (fs *thinFS) ReuseForWrite(old, path string) (vfs.File, error) {
	fs.lost[path] = fs.lost[old]
	f, err := fs.FS.ReuseForWrite(old, path)
	return &thinFile{f, fs, path, map[int64]byte{}}, err
}

func (f *thinFile) WriteAt(b []byte, at int64) (int, error) {
	old := make([]byte, len(b))
	if r, err := f.fs.Open(f.path); err == nil {
		r.ReadAt(old, at)
		r.Close()
	}
	for i, c := range old {
		if _, dirty := f.before[at+int64(i)]; !dirty {
			f.before[at+int64(i)] = c
		}
	}
	return f.File.WriteAt(b, at)
}

func (f *thinFile) Sync() error {
	before := f.before
	f.before = map[int64]byte{}
	if f.fs.left--; f.fs.left != -1 {
		return nil
	}
	f.fs.lost[f.path] = before
	return syscall.ENOSPC
}

func (fs *thinFS) reboot(t *testing.T) {
	t.Helper()
	for path, lost := range fs.lost {
		if _, err := fs.Stat(path); err != nil {
			continue
		}
		damage(t, fs.FS, path, func(b []byte) []byte {
			for at, c := range lost {
				b[at] = c
			}
			return b
		})
	}
}

// A restart reads the frames of a failed fsync from the page cache. No later write may depend on them.
func TestRestartAfterFailedFsync(t *testing.T) {
	n := testenv.Seed(t)
	for round := range uint64(60) {
		fs, m := &thinFS{FS: vfs.NewMem(), left: 1 << 30, lost: map[string]map[int64]byte{}}, newModel(n+round)
		l := open(t, fs)
		var before map[member]*kept
		var err error
		for fs.left = int(round); err == nil; _, err = m.step(l) {
			before = m.clone()
		}
		if !errors.Is(err, syscall.ENOSPC) {
			t.Fatal(err)
		}
		for range 1 + round%2 {
			l.Close()
			l = open(t, fs)
		}
		if m.replicas = survived(t, l, before, m.clone()); m.replicas == nil {
			t.Fatalf("round %d: the restart lost an acknowledged write", round)
		}
		for range m.rnd.IntN(60) {
			if _, err := m.step(l); err != nil {
				t.Fatal(err)
			}
		}
		if err := l.Close(); err != nil {
			t.Fatal(err)
		}
		fs.reboot(t)
		m.check(t, open(t, fs))
	}
}

package schedule

import (
	"context"
	"io"
	"maps"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/latchkey-db/latchkey/backup/store"
)

// numbered returns the ID of another node's old backup.
func numbered(sequence uint64) store.ID {
	return store.ID{Cluster: 1, Sequence: sequence, Started: int64(sequence), Node: 9}
}

// Release 2aaab8f selects by name, so names must keep growing too.
func TestNumberingSurvivesAnEmptiedDestination(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMemory()
		runFor(150*time.Second, m.config(1, 9))
		mirror := maps.Clone(m.files)
		clear(m.files)
		runFor(time.Second, m.config(2, 9))
		maps.Copy(m.files, mirror)
		m.expect(t, 8, 1, 2, 3, 4)
	})
}

func TestPruningKeepsTheNewestData(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMemory()
		for sequence, revision := range map[uint64]int64{1: 30, 2: 40, 24: 10, 25: 20} {
			m.add(numbered(sequence), revision)
		}
		m.revision.Store(49)
		runFor(time.Second, m.config(1, 3))
		m.expect(t, 6, 30, 40, 50)
	})
}

// The deposed leader chooses its name first and reads the data last.
func TestDeposedLeaderWithNewerData(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMemory()
		m.fault = func(_ context.Context, op, name string) error {
			if op == "open" && strings.HasSuffix(name, "2.db.sha256") {
				time.Sleep(20 * time.Second)
			}
			return nil
		}
		deposed := m.config(1, 1)
		deposed.Write = func(ctx context.Context, w io.Writer) error {
			time.Sleep(10 * time.Second)
			return m.writeValue(1)(ctx, w)
		}
		s := Start(deposed)
		time.Sleep(5 * time.Second)
		runFor(30*time.Second, m.config(2, 1))
		s.Close()
		m.expect(t, 4, 2, 1)
		runFor(time.Minute, m.config(3, 1))
		m.expect(t, 2, 3)
	})
}

func TestPruningSparesNewerUploads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMemory()
		newer, unstarted := numbered(1), store.NextID(1, 9, nil)
		m.files[unstarted.Name()] = []byte{}
		m.add(newer, 7)
		delete(m.files, newer.ChecksumName())
		runFor(time.Second, m.config(1, 1))
		m.expect(t, 4, 1)
		runFor(2*abandonedAfter, m.config(1, 1))
		m.expect(t, 2, m.revision.Load())
	})
}

func TestPruningDeletesAnOlderUploadAtOnce(t *testing.T) {
	for _, missing := range []int{0, 100} {
		synctest.Test(t, func(t *testing.T) {
			m, crashed := newMemory(), store.NextID(1, 9, nil)
			name := m.add(crashed, m.revision.Add(1))
			m.files[name] = m.files[name][:len(m.files[name])-missing]
			delete(m.files, crashed.ChecksumName())
			runFor(time.Second, m.config(1, 3))
			m.expect(t, 2, 2)
		})
	}
}

func TestPruningSparesAnUnreadableBackup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMemory()
		unreadable := m.add(numbered(1), 30)
		m.add(numbered(2), 10)
		m.add(numbered(3), 20)
		m.revision.Store(39)
		m.fault = func(_ context.Context, op, name string) error {
			if op == "get" && name == unreadable {
				return errInjected
			}
			return nil
		}
		if s := runFor(30*time.Second, m.config(1, 2)); s.Failures() != 1 {
			t.Errorf("%d failures", s.Failures())
		}
		m.expect(t, 6, 30, 20, 40)
	})
}

func TestDamagedBackupsDisplaceNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMemory()
		m.add(numbered(1), 1)
		clear(m.files[m.add(numbered(2), 2)])
		m.files[m.add(numbered(3), 3)][len("latchkey backup 1\n")] |= 64 // the revision
		m.revision.Store(3)
		runFor(time.Second, m.config(1, 2))
		m.expect(t, 6, 1, 0, 4)
		runFor(90*time.Second, m.config(1, 2))
		m.expect(t, 4, 4, 5)
	})
}

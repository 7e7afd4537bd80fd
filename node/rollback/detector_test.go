package rollback

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/latchkey-db/latchkey/backup/restore"
	"github.com/latchkey-db/latchkey/backup/store"
	"github.com/latchkey-db/latchkey/internal/format/backup"
	"github.com/latchkey-db/latchkey/system"
)

const self, other, current, member = 1, 2, 100, 7

// taken is a backup of some minutes ago. It is unreadable if its revision is 0.
type taken struct {
	cluster  uint64
	ago      int
	revision int64
}

// world is a guard's destination and cluster.
type world struct {
	store.Store
	*Detector
	hangs, peer, noQuorum, emptied, getFails atomic.Bool
	// peerFailures is how many of the next calls to the peers fail.
	peerFailures atomic.Int64
	// written is how far the cluster's revision is above current.
	written atomic.Int64

	// mu protects files.
	mu    sync.Mutex
	files map[string][]byte
	state atomic.Pointer[system.State]
}

func (w *world) List(ctx context.Context, _ string) ([]string, error) {
	if w.hangs.Load() {
		<-ctx.Done()
	}
	if w.emptied.Load() {
		return nil, nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Collect(maps.Keys(w.files)), ctx.Err()
}

func (w *world) Get(_ context.Context, name string) (io.ReadCloser, int64, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.files[name] == nil || w.getFails.Load() {
		return nil, 0, backup.ErrUnreadable
	}
	return io.NopCloser(bytes.NewReader(w.files[name])), int64(len(w.files[name])), nil
}

func (w *world) Changes() (*system.State, <-chan struct{}) { return w.state.Load(), nil }

func (w *world) RecordRollback(_ context.Context, r system.RollbackRecord, _ int64) error {
	if w.noQuorum.Load() {
		return context.DeadlineExceeded
	}
	w.state.Store(&system.State{Cluster: system.ClusterRecord{ID: self, Rollback: r}})
	return nil
}

// add stores a backup that a node took.
func (w *world) add(t *testing.T, b taken, node uint64) {
	t.Helper()
	id := store.ID{Cluster: b.cluster, Sequence: uint64(len(w.files)), Started: time.Now().Add(-time.Duration(b.ago) * time.Minute).Unix(), Node: node}
	var file bytes.Buffer
	if b.revision != 0 {
		if err := backup.Save(&file, b.revision, func(*backup.Writer) error { return nil }); err != nil {
			t.Fatal(err)
		}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.files[id.Name()] = file.Bytes()
	w.files[id.ChecksumName()] = nil
}

// expect checks the guard after some time.
func (w *world) expect(t *testing.T, after time.Duration, admits, risen bool) {
	t.Helper()
	synctest.Sleep(after)
	admitted := false
	select {
	case <-w.Admitted():
		admitted = true
	default:
	}
	clock, _ := restore.FirstRevision(time.Now(), 1)
	rev := w.cluster().Rollback.Revision
	if admitted != admits || (rev > clock-3600*restore.RevisionsPerSecond) != risen || rev > clock {
		t.Fatalf("admits writes: %t; the rollback revision is %d at the clock's %d", admitted, rev, clock)
	}
}

// run runs a test whose guard starts when the test first sleeps.
func run(t *testing.T, backups []taken, test func(*testing.T, *world)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)))
		w := &world{files: make(map[string][]byte)}
		w.state.Store(&system.State{Cluster: system.ClusterRecord{ID: self}})
		for _, b := range backups {
			w.add(t, b, member)
		}
		w.Detector = New(Config{
			Store: w, Cluster: w, Member: member, Log: slog.New(slog.DiscardHandler),
			Confirm: func(context.Context) error { return nil },
			Revision: func(context.Context) (int64, error) {
				return max(current+w.written.Load(), w.cluster().Rollback.Revision), nil
			},
			PeerChecked: func(context.Context) bool { return w.peerFailures.Add(-1) < 0 && w.peer.Load() },
		})
		var running sync.WaitGroup
		t.Cleanup(running.Wait)
		running.Go(func() {
			time.Sleep(time.Nanosecond)
			w.Run(t.Context())
		})
		test(t, w)
	})
}

var replaced = []taken{{self, 9, 90}, {other, 5, 1000}}

func TestSuccessor(t *testing.T) {
	for name, test := range map[string]struct {
		backups []taken
		rises   bool
	}{
		"a successor":                   {replaced, true},
		"an unreadable successor":       {[]taken{{self, 9, 90}, {other, 5, 0}}, true},
		"an absurd revision":            {[]taken{{self, 9, 90}, {other, 5, 1 << 62}}, true},
		"alternating volumes":           {[]taken{{self, 9, 10}, {other, 8, 50}, {self, 7, 90}, {other, 5, 1000}}, true},
		"no backups":                    {nil, false},
		"only its own backups":          {[]taken{{self, 9, 90}}, false},
		"only a stranger's backups":     {[]taken{{other, 5, 1000}}, false},
		"a predecessor":                 {[]taken{{other, 9, 1000}, {self, 5, 90}}, false},
		"a cluster with lower tokens":   {[]taken{{self, 9, 90}, {other, 5, 95}}, false},
		"a copy that runs concurrently": {[]taken{{other, 9, 1000}, {self, 7, 90}, {other, 5, 2000}}, false},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, test.backups, func(t *testing.T, w *world) {
				t.Helper()
				if w.expect(t, time.Millisecond, true, test.rises); w.Detected() != test.rises {
					t.Errorf("detected: %t", w.Detected())
				}
			})
		})
	}
}

func TestCopyWithFailingReadsIsNoSuccessor(t *testing.T) {
	run(t, []taken{{other, 9, 0}, {self, 7, 0}, {other, 5, 0}}, func(t *testing.T, w *world) {
		t.Helper()
		w.expect(t, patience+time.Millisecond, true, false)
	})
}

func TestUnreachableDestination(t *testing.T) {
	run(t, replaced, func(t *testing.T, w *world) {
		t.Helper()
		w.hangs.Store(true)
		w.expect(t, patience-time.Second, false, false)
		w.expect(t, 2*time.Second, true, false)
		if w.Check(t.Context()) == nil {
			t.Error("a backup may hide the successor")
		}
		w.hangs.Store(false)
		w.expect(t, time.Minute, true, true)
		w.emptied.Store(true)
		if w.expect(t, time.Minute, true, true); w.Detected() {
			t.Error("the alert outlasts the successor's backups")
		}
	})
}

func TestKnownRollbackDelaysWritesUntilItIsRecorded(t *testing.T) {
	run(t, replaced, func(t *testing.T, w *world) {
		t.Helper()
		w.noQuorum.Store(true)
		w.expect(t, 2*patience, false, false)
		w.noQuorum.Store(false)
		w.expect(t, time.Second, true, true)
	})
}

func TestRollingRestartNeedsNoDestination(t *testing.T) {
	run(t, replaced, func(t *testing.T, w *world) {
		t.Helper()
		w.hangs.Store(true)
		w.peer.Store(true)
		w.expect(t, time.Millisecond, true, false)
	})
}

// Its peers would otherwise skip their own checks.
func TestLateInitialMemberChecksToo(t *testing.T) {
	for late, backups := range map[bool][]taken{true: replaced, false: replaced[1:]} {
		run(t, backups, func(t *testing.T, w *world) {
			t.Helper()
			config := w.c
			config.New = true
			g := New(config)
			if g.Checked() || g.Check(t.Context()) != nil || !g.Checked() || g.Detected() != late {
				t.Errorf("late is %t, and detected is %t", late, g.Detected())
			}
		})
	}
}

func TestRestoredClusterNeedsNoBackupOfItsOwn(t *testing.T) {
	run(t, replaced[1:], func(t *testing.T, w *world) {
		t.Helper()
		w.state.Store(&system.State{Cluster: system.ClusterRecord{ID: self, FirstRevision: 50}})
		w.expect(t, time.Millisecond, true, true)
	})
}

// The backup may lie in a mount point whose volume is still to come.
func TestBackupFromAfterTheStartEndsNoCheck(t *testing.T) {
	run(t, []taken{{self, 0, 90}}, func(t *testing.T, w *world) {
		t.Helper()
		if w.expect(t, time.Minute, true, false); w.Checked() {
			t.Error("the check has ended")
		}
		if w.expect(t, maxDoubt, true, false); !w.Checked() {
			t.Error("the check never ends")
		}
	})
}

func TestCopyThatBeginsLaterIsNoSuccessor(t *testing.T) {
	run(t, []taken{{self, 0, 90}, {other, -1, 1000}}, func(t *testing.T, w *world) {
		t.Helper()
		w.emptied.Store(true)
		w.expect(t, 2*time.Minute, true, false)
		w.emptied.Store(false)
		w.expect(t, time.Minute, true, false)
	})
}

// A node repeats its check while it sees no backup of its cluster from before its start.
func TestSlowPeersMakeNoSuccessor(t *testing.T) {
	run(t, []taken{{self, 10, 90}, {other, 5, 1000}}, func(t *testing.T, w *world) {
		t.Helper()
		w.peer.Store(true)
		w.peerFailures.Store(peerAttempts - 1)
		w.expect(t, time.Second, true, false)
	})
}

func TestAlertOfARollbackThatAPeerRecordedDuringTheCheck(t *testing.T) {
	run(t, []taken{{self, 0, 90}, {other, 0, 1000}}, func(t *testing.T, w *world) {
		t.Helper()
		w.peer.Store(true)
		w.state.Store(&system.State{Cluster: system.ClusterRecord{ID: self, Rollback: system.RollbackRecord{Successor: other, Revision: 2000}}})
		w.expect(t, time.Millisecond, true, false)
		if w.finished.Load() {
			t.Fatal("the test did not reach its precondition: the check has ended")
		}
		if !w.Detected() {
			t.Error("no alert while the destination has the successor's backups")
		}
		w.emptied.Store(true)
		w.expect(t, time.Minute, true, false)
		if w.Detected() {
			t.Error("the alert outlasts the successor's backups")
		}
	})
}

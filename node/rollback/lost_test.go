package rollback

import (
	"testing"
	"time"
)

// snapshotted are the backups of a cluster that has returned to an earlier revision.
var snapshotted = []taken{{self, 9, current - 10}, {self, 5, current + 10}}

func TestLostBackup(t *testing.T) {
	for name, test := range map[string]struct {
		backups []taken
		node    uint64
		rises   bool
	}{
		"this member's":          {snapshotted, member, true},
		"another member's":       {snapshotted, member + 1, true},
		"not the last by name":   {[]taken{{self, 9, current + 1}, {self, 5, current}}, member, true},
		"dated in the future":    {[]taken{{self, -60, current + 1}}, member, true},
		"beside a failing read":  {[]taken{{self, 9, current + 1}, {self, 5, 0}}, member, true},
		"at the same revision":   {[]taken{{self, 5, current}}, member, false},
		"with a damaged header":  {[]taken{{self, 5, 1 << 62}}, member, false},
		"of an earlier stranger": {[]taken{{other, 9, current + 1}, {self, 5, current}}, member, false},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, nil, func(t *testing.T, w *world) {
				t.Helper()
				for _, b := range test.backups {
					w.add(t, b, test.node)
				}
				w.expect(t, time.Millisecond, true, test.rises)
				if w.Detected() != test.rises {
					t.Errorf("detected: %t", w.Detected())
				}
			})
		})
	}
}

// The peer may have run throughout, without ever receiving the lost writes.
func TestPeerDoesNotVouchForLostBackups(t *testing.T) {
	run(t, snapshotted, func(t *testing.T, w *world) {
		t.Helper()
		w.peer.Store(true)
		w.expect(t, time.Millisecond, true, true)
	})
}

func TestFailingReadsDelayWritesOnlyBriefly(t *testing.T) {
	run(t, snapshotted, func(t *testing.T, w *world) {
		t.Helper()
		w.getFails.Store(true)
		w.expect(t, patience-time.Second, false, false)
		w.expect(t, 2*time.Second, true, false)
		w.getFails.Store(false)
		w.expect(t, time.Minute, true, true)
	})
}

func TestLostBackupDelaysWritesUntilItIsRecorded(t *testing.T) {
	run(t, snapshotted, func(t *testing.T, w *world) {
		t.Helper()
		w.noQuorum.Store(true)
		w.expect(t, 2*patience, false, false)
		w.noQuorum.Store(false)
		w.expect(t, time.Second, true, true)
	})
}

// Another member may have taken its backup after this node's start, whatever the time in its name.
func TestWritesDuringAnOutageHideNoLostBackup(t *testing.T) {
	for node, rises := range map[uint64]bool{member: true, member + 1: false} {
		run(t, nil, func(t *testing.T, w *world) {
			t.Helper()
			w.add(t, taken{self, 5, current + 10}, node)
			w.hangs.Store(true)
			w.expect(t, 2*patience, true, false)
			w.written.Store(20)
			w.hangs.Store(false)
			w.expect(t, time.Minute, true, rises)
		})
	}
}

func TestBackupOfThisProcessIsNotLost(t *testing.T) {
	run(t, nil, func(t *testing.T, w *world) {
		t.Helper()
		w.expect(t, time.Second, true, false)
		w.written.Store(20)
		w.add(t, taken{self, 5, current + 20}, member) // the clock has jumped since
		w.expect(t, time.Minute, true, false)
	})
}

func TestAlertEndsWithTheBackupsFromBeforeTheRollback(t *testing.T) {
	run(t, snapshotted, func(t *testing.T, w *world) {
		t.Helper()
		w.expect(t, time.Minute, true, true)
		if !w.Detected() {
			t.Error("the alert has ended early")
		}
		w.mu.Lock()
		clear(w.files)
		w.mu.Unlock()
		w.add(t, taken{self, 0, w.cluster().Rollback.Revision}, member)
		w.expect(t, time.Minute, true, true)
		if w.Detected() {
			t.Error("a new backup keeps the alert")
		}
	})
}

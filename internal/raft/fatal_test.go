package raft

import (
	"errors"
	"io/fs"
	"log/slog"
	"strings"
	"syscall"
	"testing"

	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/latchkey-db/latchkey/internal/base/invariant"
)

var errNoSpace = errors.New("no space left on device")

// brokenStore is a log store whose writes fail as the test specifies.
type brokenStore struct {
	raftio.ILogDB

	save func() error
}

func (b brokenStore) SaveRaftState([]raftpb.Update, uint64) error { return b.save() }

// A storage engine's write error reaches Fatal with advice. A panic caused by a bug propagates unchanged.
func TestFailedWritesAreFatal(t *testing.T) {
	var none []int
	for _, tc := range []struct {
		name string
		save func() error
		want bool
	}{
		{"the engine panics with the error", func() error { panic(errNoSpace) }, true},
		{"an index out of range", func() error { none[1]++; return nil }, false},
		{"a broken invariant", func() error { invariant.Violated("two leaders"); return nil }, false},
		{"a panic with a text", func() error { panic("not supposed to reach here") }, false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			var told error
			m := &logStore{
				ILogDB: brokenStore{save: tc.save}, doing: "write data log",
				cfg: HostConfig{Observer: unobserved{}, Fatal: func(err error) { told = err }},
			}
			func() {
				defer func() {
					if recover() == nil {
						t.Error("the write returned")
					}
				}()
				_ = m.SaveRaftState(nil, 1)
			}()
			if got := errors.Is(told, errNoSpace); got != tc.want || tc.want && !strings.Contains(told.Error(), errDiskAdvice) {
				t.Errorf("told %v", told)
			}
		})
	}
}

// Dragonboat calls Panicf with only an error if it cannot apply or save.
func TestRaftsErrorIsFatal(t *testing.T) {
	var told error
	setRaftLogger(slog.New(slog.DiscardHandler), func(err error) { told = err })
	defer setRaftLogger(slog.New(slog.DiscardHandler), nil)
	defer func() {
		if recover() == nil || !errors.Is(told, errNoSpace) {
			t.Errorf("told %v", told)
		}
	}()
	raftLogger{"dragonboat"}.Panicf("%+v", errNoSpace)
}

func TestFailedSnapshotFileGivesAdviceOnce(t *testing.T) {
	defer setRaftLogger(slog.New(slog.DiscardHandler), nil)
	full := &fs.PathError{Op: "mkdir", Path: "snapshot", Err: syscall.ENOSPC}
	for _, err := range []error{full, diskFailed("write log", full)} {
		var told error
		setRaftLogger(slog.New(slog.DiscardHandler), func(err error) { told = err })
		func() {
			defer func() { _ = recover() }()
			raftLogger{"dragonboat"}.Panicf("%+v", err)
		}()
		if !errors.Is(told, full) || strings.Count(told.Error(), errDiskAdvice) != 1 {
			t.Errorf("got %v, want the error with the advice once", told)
		}
	}
}

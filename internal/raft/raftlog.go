package raft

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/lni/dragonboat/v4/logger"
)

// Dragonboat has one logger per process. It writes to the logger of the most recently opened host.
var (
	raftLogOnce sync.Once
	raftLog     atomic.Pointer[slog.Logger]
	raftFatal   atomic.Pointer[func(error)]
)

// setRaftLogger routes dragonboat's log to l, and its unrecoverable errors to fatal, which may be nil.
func setRaftLogger(l *slog.Logger, fatal func(error)) {
	raftLog.Store(l)
	raftFatal.Store(&fatal)
	raftLogOnce.Do(func() {
		logger.SetLoggerFactory(func(pkg string) logger.ILogger { return raftLogger{pkg} })
	})
}

// raftLogger forwards the messages of one dragonboat package at a lower level, because its warnings are routine during
// an election. Panicf panics, as dragonboat requires.
type raftLogger struct{ pkg string }

// SetLevel does nothing: slog's handler decides.
func (raftLogger) SetLevel(logger.LogLevel) {}

// Debugf drops the message.
func (raftLogger) Debugf(string, ...any) {}

// Infof logs at a level below debug.
func (g raftLogger) Infof(format string, args ...any) { g.log(slog.LevelDebug-4, format, args) }

// Warningf logs at debug level.
func (g raftLogger) Warningf(format string, args ...any) { g.log(slog.LevelDebug, format, args) }

// Errorf logs at warning level, but transport errors at debug level. Dragonboat reports an unreachable host at each
// attempt, and the Wire's owner already reports it once.
func (g raftLogger) Errorf(format string, args ...any) {
	level := slog.LevelWarn
	if g.pkg == "transport" {
		level = slog.LevelDebug
	}
	g.log(level, format, args)
}

// lostEntriesPanic starts dragonboat's panic message for a leader's commit index beyond the end of the local log.
const lostEntriesPanic = "invalid commitTo index"

// Panicf logs at error level and panics. If its only argument is a storage error, which is how dragonboat reports a
// failed write or apply, it first calls HostConfig.Fatal.
func (g raftLogger) Panicf(format string, args ...any) {
	if fatal := *raftFatal.Load(); fatal != nil && len(args) == 1 {
		if err := storageError(args[0]); err != nil {
			fatal(withDiskAdvice(err))
		}
	}
	g.log(slog.LevelError, format, args)
	if strings.HasPrefix(format, lostEntriesPanic) {
		g.log(slog.LevelError, "the log lacks entries that it had acknowledged: the data directory is an older copy; "+remedy, nil)
	}
	panic(fmt.Sprintf(format, args...)) //nolint:forbidigo // dragonboat counts on it that Panicf does not return
}

func (g raftLogger) log(level slog.Level, format string, args []any) {
	l := raftLog.Load()
	ctx := context.Background()
	if l == nil || !l.Enabled(ctx, level) {
		return
	}
	l.LogAttrs(ctx, level, "raft", slog.String("package", g.pkg), slog.String("text", fmt.Sprintf(format, args...)))
}

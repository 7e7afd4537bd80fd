package etcdlog

import (
	"log/slog"
	"strings"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
)

// etcdPackages is the prefix of the function names in etcd's client library.
const etcdPackages = "go.etcd.io/etcd/"

// Quiet is like New, but lowers the entries of etcd's client library to the debug level. That library warns of every failed
// or canceled attempt, although it retries the attempt or returns its error. The entries of other packages keep their levels.
func Quiet(log *slog.Logger) *zap.Logger {
	return zap.New(quietCore{next: &core{handler: log.Handler()}}, zap.AddCaller())
}

type quietCore struct{ next zapcore.Core }

// Enabled reports whether the next core takes entries of the level.
func (q quietCore) Enabled(l zapcore.Level) bool { return q.next.Enabled(l) }

// With returns a core that adds fields to every entry.
func (q quietCore) With(fields []zapcore.Field) zapcore.Core {
	return quietCore{next: q.next.With(fields)}
}

// Check leaves the final decision to Write, which sees the entry's caller.
func (q quietCore) Check(e zapcore.Entry, ce *zapcore.CheckedEntry) *zapcore.CheckedEntry {
	if q.Enabled(e.Level) {
		return ce.AddCore(e, q)
	}
	return ce
}

// Write passes an entry to the next core, if that takes its level.
func (q quietCore) Write(e zapcore.Entry, fields []zapcore.Field) error {
	if strings.HasPrefix(e.Caller.Function, etcdPackages) {
		e.Level = zapcore.DebugLevel
	}
	q.next.Check(e, nil).Write(fields...)
	return nil
}

// Sync flushes the next core.
func (q quietCore) Sync() error { return q.next.Sync() }

package etcdlog

import (
	"context"
	"errors"
	"slices"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// WithoutCancellations returns a logger like log that drops the entries about canceled requests.
func WithoutCancellations(log *zap.Logger) *zap.Logger {
	return log.WithOptions(zap.WrapCore(func(c zapcore.Core) zapcore.Core { return cancelFilter{next: c} }))
}

type cancelFilter struct{ next zapcore.Core }

// Enabled reports whether the next core takes entries of the level.
func (f cancelFilter) Enabled(l zapcore.Level) bool { return f.next.Enabled(l) }

// With returns a filter that adds fields to every entry.
func (f cancelFilter) With(fields []zapcore.Field) zapcore.Core {
	return cancelFilter{next: f.next.With(fields)}
}

// Check leaves the decision to Write, which sees the fields.
func (f cancelFilter) Check(e zapcore.Entry, ce *zapcore.CheckedEntry) *zapcore.CheckedEntry {
	return ce.AddCore(e, f)
}

// Write passes an entry through the next core's Check, which applies its level and sampling.
func (f cancelFilter) Write(e zapcore.Entry, fields []zapcore.Field) error {
	if !slices.ContainsFunc(fields, canceled) {
		f.next.Check(e, nil).Write(fields...)
	}
	return nil
}

// Sync flushes the next core.
func (f cancelFilter) Sync() error { return f.next.Sync() }

func canceled(f zapcore.Field) bool {
	err, ok := f.Interface.(error)
	return ok && (errors.Is(err, context.Canceled) || status.Code(err) == codes.Canceled)
}

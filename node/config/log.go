package config

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"time"

	"github.com/latchkey-db/latchkey/internal/base/jsonlog"
	"github.com/latchkey-db/latchkey/internal/base/redact"
)

// Outputs are the open log outputs.
type Outputs struct {
	files closers
	// fatal writes the last record, and fatalToStderr says whether standard error is among its outputs.
	fatal         slog.Handler
	fatalToStderr bool
}

// Close closes the files.
func (o *Outputs) Close() error { return o.files.Close() }

// LogFatal logs the error that ends the process, whatever the log level. Standard error gets the record only if it has
// a JSON log, where every line must be JSON. If the result is false, the caller prints the error there.
func (o *Outputs) LogFatal(err error) (onStderr bool) {
	r := slog.NewRecord(time.Now(), slog.LevelError, "exiting", 0)
	r.AddAttrs(slog.String("error", err.Error()))
	failed := o.fatal.Handle(context.Background(), r)
	return o.fatalToStderr && failed == nil
}

// OpenLog returns the logger that the configuration asks for. stdout and stderr
// are the process's; other outputs are opened, and closed by Outputs.Close. The
// outputs are written one after the other.
func (c *Config) OpenLog(stdout, stderr io.Writer) (*slog.Logger, *Outputs, error) {
	var (
		all, fatal []io.Writer
		outputs    Outputs
	)
	for _, name := range c.LogOutputs {
		w := stdout
		switch {
		case isStderr(name):
			w = stderr
		case name != "stdout":
			f, err := os.OpenFile(name, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
			if err != nil {
				return nil, nil, errors.Join(fmt.Errorf("open log output: %w", err), outputs.Close())
			}
			w, outputs.files = f, append(outputs.files, f)
		}
		all = append(all, w)
		switch {
		case !isStderr(name) && !sameFile(w, stderr):
			fatal = append(fatal, w)
		case c.LogFormat == JSONLog && !outputs.fatalToStderr:
			fatal, outputs.fatalToStderr = append(fatal, w), true
		}
	}
	outputs.fatal = c.logHandler(io.MultiWriter(fatal...))
	return slog.New(c.logHandler(io.MultiWriter(all...))), &outputs, nil
}

// sameFile reports whether two writers are the same file, terminal or pipe.
func sameFile(a, b io.Writer) bool {
	stat := func(w io.Writer) (info fs.FileInfo) {
		if f, ok := w.(*os.File); ok {
			info, _ = f.Stat() // nil differs from every file
		}
		return info
	}
	return os.SameFile(stat(a), stat(b))
}

// isStderr reports whether a log output is standard error, which systemd passes to its journal.
func isStderr(name string) bool {
	return name == "default" || name == "stderr" || name == "systemd/journal"
}

// LogFiles returns the log outputs that are files.
func (c *Config) LogFiles() []string {
	return slices.DeleteFunc(slices.Clone(c.LogOutputs), func(name string) bool { return name == "stdout" || isStderr(name) })
}

func (c *Config) logHandler(w io.Writer) slog.Handler {
	o := &slog.HandlerOptions{Level: c.LogLevel, ReplaceAttr: redact.Attr}
	if c.LogFormat == JSONLog {
		return jsonlog.NewHandler(w, o)
	}
	return slog.NewTextHandler(w, o)
}

// closers closes all of its elements.
type closers []io.Closer

// Close closes every element and returns all errors.
func (cs closers) Close() error {
	var errs []error
	for _, c := range cs {
		errs = append(errs, c.Close())
	}
	return errors.Join(errs...)
}

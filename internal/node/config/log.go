package config

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"

	"github.com/latchkey-db/latchkey/internal/base/redact"
)

// OpenLog returns the logger that the configuration asks for. stdout and stderr
// are the process's; other outputs are opened, and closed by the closer. The
// outputs are written one after the other.
func (c *Config) OpenLog(stdout, stderr io.Writer) (*slog.Logger, io.Closer, error) {
	var (
		outputs []io.Writer
		files   closers
	)
	for _, name := range c.LogOutputs {
		switch {
		case name == "stdout":
			outputs = append(outputs, stdout)
		case isStderr(name):
			outputs = append(outputs, stderr)
		default:
			f, err := os.OpenFile(name, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
			if err != nil {
				return nil, nil, errors.Join(fmt.Errorf("open log output: %w", err), files.Close())
			}
			outputs, files = append(outputs, f), append(files, f)
		}
	}
	return slog.New(c.logHandler(io.MultiWriter(outputs...))), files, nil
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
		return slog.NewJSONHandler(w, o)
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

package ports

import (
	"log/slog"
	"os"
	"slices"
	"sync"
	"time"

	"golang.org/x/time/rate"
)

// reloadLogInterval limits the log of failed reloads, which are retried at every use.
const reloadLogInterval = time.Minute

// reloaded is the content of some files, which it reads again when they change.
type reloaded[T any] struct {
	// files has no empty name. Without files, read runs only once.
	files []string
	read  func() (*T, error)
	log   *slog.Logger

	mu sync.Mutex
	// last is the result of the last successful read, or nil; mu protects it and the fields below.
	last *T
	// seen is the state of the files before that read.
	seen []os.FileInfo
	// failures limits the log of failed reloads.
	failures *rate.Sometimes
}

func newReloaded[T any](read func() (*T, error), log *slog.Logger, files ...string) *reloaded[T] {
	return &reloaded[T]{files: slices.DeleteFunc(files, func(name string) bool { return name == "" }), read: read, log: log}
}

// get returns the content, which is a new pointer after each change. If the files are unusable, it returns an error
// with the last good content, if any. The next call then retries, because a file can become readable without changing.
func (r *reloaded[T]) get() (*T, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := make([]os.FileInfo, len(r.files))
	for i, name := range r.files {
		now[i], _ = os.Stat(name) // read reports the error
	}
	if r.last != nil && slices.EqualFunc(now, r.seen, unchanged) {
		return r.last, nil
	}
	next, err := r.read()
	switch {
	case err != nil && r.last == nil:
		return nil, err
	case err != nil:
		r.failures.Do(func() {
			r.log.Warn("cannot reload certificates; using the previous ones until the files are fixed", slog.String("file", r.files[0]), slog.Any("error", err))
		})
		return r.last, err
	case r.last != nil:
		r.log.Info("reloaded certificates", slog.String("file", r.files[0]))
	}
	r.last, r.seen, r.failures = next, now, &rate.Sometimes{Interval: reloadLogInterval}
	return next, nil
}

// usable is get that fails only if the files have never been usable.
func (r *reloaded[T]) usable() (*T, error) {
	content, err := r.get()
	if content == nil {
		return nil, err
	}
	return content, nil
}

// unchanged reports whether two states of a file are equal. A missing file has the state nil.
func unchanged(a, b os.FileInfo) bool {
	return a != nil && b != nil && os.SameFile(a, b) && a.Size() == b.Size() && a.ModTime().Equal(b.ModTime())
}

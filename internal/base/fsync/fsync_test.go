package fsync

import (
	"errors"
	"slices"
	"testing"
)

var errDisk = errors.New("disk failure")

// recorder is a file system and its only directory. It fails one call.
type recorder struct {
	failing string
	calls   []string
}

func (r *recorder) call(name string) error {
	r.calls = append(r.calls, name)
	if name == r.failing {
		return errDisk
	}
	return nil
}

func (r *recorder) OpenDir(path string) (*recorder, error) { return r, r.call("open " + path) }
func (r *recorder) Sync() error                            { return r.call("sync") }
func (r *recorder) Close() error                           { return r.call("close") }

func TestDir(t *testing.T) {
	all := []string{"open data", "sync", "close"}
	for failing, want := range map[string][]string{"": all, "open data": all[:1], "sync": all, "close": all} {
		var wantErr error
		if failing != "" {
			wantErr = errDisk
		}
		r := &recorder{failing: failing}
		if err := Dir(r, "data"); !errors.Is(err, wantErr) || !slices.Equal(r.calls, want) {
			t.Errorf("failing %q: got %v after %q, want %v after %q", failing, err, r.calls, wantErr, want)
		}
	}
}

package schedule

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/latchkey-db/latchkey/backup/store"
)

const (
	// A transfer takes at least stepTime for each stepBytes, which is 32 MiB/s, and at most stallTimeout.
	stepBytes    = 1 << 20
	stepTime     = time.Second / 32
	stallTimeout = 5 * time.Minute
)

var errStalled = errors.New("no progress for five minutes")

// watchdog cancels an attempt that makes no progress.
type watchdog struct {
	timer  *time.Timer
	cancel context.CancelCauseFunc
	cause  func() error
}

func watch(ctx context.Context) (context.Context, *watchdog) {
	ctx, cancel := context.WithCancelCause(ctx)
	return ctx, &watchdog{
		timer: time.AfterFunc(stallTimeout, func() { cancel(errStalled) }), cancel: cancel, cause: func() error { return context.Cause(ctx) },
	}
}

func (d *watchdog) progress() { d.timer.Reset(stallTimeout) }

func (d *watchdog) stop() {
	d.timer.Stop()
	d.cancel(nil)
}

// explain names the stall in an error that it caused.
func (d *watchdog) explain(err error) error {
	if err != nil && errors.Is(d.cause(), errStalled) && !errors.Is(err, errStalled) {
		return fmt.Errorf("%w: %w", errStalled, err)
	}
	return err
}

// pace returns a reader that limits the rate of r and reports its progress.
func (d *watchdog) pace(r io.Reader) io.Reader {
	d.progress()
	return &paced{from: r, dog: d, began: time.Now()}
}

type paced struct {
	from io.Reader
	dog  *watchdog
	// began and read describe the current step.
	began time.Time
	read  int
}

// Read implements io.Reader.
func (p *paced) Read(b []byte) (int, error) {
	if err := p.dog.cause(); err != nil {
		return 0, err
	}
	if p.read == stepBytes {
		p.dog.progress()
		<-time.After(stepTime - time.Since(p.began))
		p.began, p.read = time.Now(), 0
	}
	n, err := p.from.Read(b[:min(len(b), stepBytes-p.read)])
	p.read += n
	return n, err
}

// pacedStore paces the files that are read from a store.
type pacedStore struct {
	from store.Getter
	dog  *watchdog
}

// Get implements store.Getter.
func (s pacedStore) Get(ctx context.Context, name string) (io.ReadCloser, int64, error) {
	r, size, err := s.from.Get(ctx, name)
	if err != nil {
		return nil, 0, err
	}
	return struct {
		io.Reader
		io.Closer
	}{s.dog.pace(r), r}, size, nil
}

// Stat implements store.Getter.
func (s pacedStore) Stat(ctx context.Context, name string) (size int64, exists bool, _ error) {
	return s.from.Stat(ctx, name)
}

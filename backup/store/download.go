package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/format/backup"
)

const (
	// reconnectAfter is how long a download waits on a silent connection.
	reconnectAfter = 30 * time.Second
	// firstPause precedes a retry. It doubles up to lastPause.
	firstPause, lastPause = 100 * time.Millisecond, 5 * time.Second
)

var (
	errSilent   = errors.New("the service sent nothing for 30 seconds")
	errNoResume = errors.New("cannot resume the download")
	errReplaced = fmt.Errorf("%w: the object was replaced or deleted", errNoResume)
)

// Get implements Store. The reader resumes after a cut or stalled connection.
func (b *bucket) Get(ctx context.Context, name string) (io.ReadCloser, int64, error) {
	d := &download{bucket: b, key: b.prefix + name}
	// minio-go has already retried the other errors.
	err := retry(ctx, func() error { return d.connect(ctx) }, func(err error) bool { return errors.Is(err, errSilent) })
	switch minio.ToErrorResponse(err).Code {
	case minio.NoSuchKey:
		err = fs.ErrNotExist
	case "InvalidObjectState":
		err = errArchived
	case minio.AccessDenied:
		err = fmt.Errorf("%w: %w", fs.ErrPermission, err)
	}
	if err != nil {
		return nil, 0, backup.Unreadable(err)
	}
	return &stream{left: d.object.Size, read: func(p []byte) (int, error) { return d.read(ctx, p) }, close: d.disconnect}, d.object.Size, nil
}

// retry repeats try for up to giveUpAfter while its error is transient.
func retry(ctx context.Context, try func() error, transient func(error) bool) error {
	began := time.Now()
	backoff := timing.Backoff{First: firstPause, Max: lastPause}
	for {
		switch err := try(); {
		case err == nil || !transient(err):
			return err
		case time.Since(began) >= giveUpAfter:
			return fmt.Errorf("%w: %w", errTimeout, err)
		case !timing.Sleep(ctx, backoff.Next()):
			return context.Cause(ctx)
		}
	}
}

// download reads one version of an object over any number of connections.
type download struct {
	bucket *bucket
	key    string
	// object describes the first response.
	object *minio.ObjectInfo
	offset int64
	// body is nil between connections. cancel ends its request.
	body   io.ReadCloser
	cancel context.CancelFunc
}

// timed cancels the request if call stalls. The time that the consumer spends between reads does not count.
func (d *download) timed(call func() error) error {
	timer := time.AfterFunc(reconnectAfter, d.cancel)
	err := call()
	if !timer.Stop() {
		err = errSilent
	}
	if err != nil {
		_ = d.disconnect()
	}
	return err
}

// connect requests the rest of the object. It pins the ETag, because requesting a version ID needs another permission.
func (d *download) connect(ctx context.Context) error {
	var options minio.GetObjectOptions
	if d.object != nil && options.SetMatchETag(d.object.ETag) != nil {
		return fmt.Errorf("%w: the service sent no ETag", errNoResume)
	}
	if d.offset > 0 {
		options.Set("Range", fmt.Sprintf("bytes=%d-", d.offset))
	}
	ctx, d.cancel = context.WithCancel(ctx)
	return d.timed(func() error {
		body, info, header, err := minio.Core{Client: d.bucket.client}.GetObject(ctx, d.bucket.name, d.key, options)
		if e := minio.ToErrorResponse(err); d.object != nil && (e.Code == minio.NoSuchKey || e.StatusCode == http.StatusPreconditionFailed) {
			return errReplaced
		}
		if err != nil {
			return err
		}
		d.body, d.object = body, cmp.Or(d.object, &info)
		switch size := d.object.Size; {
		case size < 0:
			return errors.New("the service sent no Content-Length; check for a proxy that rewrites responses")
		case info.ETag != d.object.ETag || info.VersionID != d.object.VersionID:
			return errReplaced
		case d.offset > 0 && header.Get("Content-Range") != fmt.Sprintf("bytes %d-%d/%d", d.offset, size-1, size):
			return fmt.Errorf("%w: the service ignored the Range header", errNoResume)
		}
		return nil
	})
}

func (d *download) read(ctx context.Context, p []byte) (n int, _ error) {
	err := retry(ctx, func() error {
		if d.body == nil {
			if err := d.connect(ctx); err != nil {
				return err
			}
		}
		return d.timed(func() (err error) {
			n, err = d.body.Read(p)
			return err
		})
	}, func(err error) bool { return n == 0 && !errors.Is(err, errNoResume) })
	if n == 0 && err != nil {
		return 0, fmt.Errorf("download stopped at byte %d of %d: %w", d.offset, d.object.Size, err)
	}
	d.offset += int64(n)
	return n, nil
}

func (d *download) disconnect() error {
	d.cancel()
	if d.body != nil {
		_ = d.body.Close() // the bytes that were read are not affected
		d.body = nil
	}
	return nil
}

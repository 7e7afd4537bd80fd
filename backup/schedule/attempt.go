package schedule

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"time"

	"github.com/latchkey-db/latchkey/backup/store"
	"github.com/latchkey-db/latchkey/internal/format/backup"
)

// abandonedAfter is the age at which another node's incomplete backup counts as failed.
const abandonedAfter = time.Hour

// attempt holds the steps of one backup.
type attempt struct {
	*Scheduler
	dog *watchdog
}

func (a attempt) list(ctx context.Context) ([]store.Entry, error) {
	clusters, err := store.Catalog(ctx, a.c.Store)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil // the upload creates a directory, and reports a missing bucket
	}
	return clusters[a.c.Cluster], err
}

// deleteLeftovers frees the space of failed attempts. Another node's attempt may yet complete and prune, so
// it is deleted only if that pruning would keep an earlier backup.
func (a attempt) deleteLeftovers(ctx context.Context, entries []store.Entry) {
	for _, e := range entries {
		abandoned := a.c.Keep > 1 && e.Age() > abandonedAfter
		if !e.Complete && (e.Node == a.c.Node || abandoned) {
			_ = a.delete(ctx, e.ID) // prune retries, and reports the error
		}
	}
}

// take creates a complete backup.
func (a attempt) take(ctx context.Context, id store.ID) (summary backup.Summary, err error) {
	sum, err := a.upload(ctx, id.Name())
	if err == nil {
		summary, err = a.verify(ctx, id.Name(), sum)
	}
	if err != nil {
		_ = a.c.Store.Delete(ctx, id.Name()) // deleteLeftovers retries
		return summary, err
	}
	line := fmt.Appendf(nil, "%x  %s\n", sum, id.Name())
	if err := a.c.Store.Put(ctx, id.ChecksumName(), bytes.NewReader(line), int64(len(line))); err != nil {
		return summary, fmt.Errorf("write %s: %w", id.ChecksumName(), err)
	}
	return summary, nil
}

// upload stores a backup and returns its SHA-256. The pipe lets Config.Write end even if the store hangs.
func (a attempt) upload(ctx context.Context, name string) ([]byte, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	select {
	case a.writing <- struct{}{}:
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	r, w := io.Pipe()
	context.AfterFunc(ctx, func() { r.CloseWithError(ctx.Err()) })
	sum, written := sha256.New(), make(chan error, 1)
	go func() {
		err := backup.Seal(io.MultiWriter(sum, w), func(w io.Writer) error { return a.c.Write(ctx, w) })
		w.CloseWithError(err)
		<-a.writing
		written <- err
	}()
	err := a.c.Store.Put(ctx, name, a.dog.pace(r), -1)
	cancel()
	if failed := <-written; err == nil {
		err = failed
	}
	if err != nil {
		return nil, fmt.Errorf("write %s: %w", name, err)
	}
	return sum.Sum(nil), nil
}

// verify reads a backup back from the store.
func (a attempt) verify(ctx context.Context, name string, want []byte) (summary backup.Summary, err error) {
	sum := sha256.New()
	r, size, err := pacedStore{a.c.Store, a.dog}.Get(ctx, name)
	if err == nil {
		summary, err = backup.Read(io.TeeReader(r, sum), size, backup.Contents{})
		err = errors.Join(err, r.Close())
	}
	if err == nil && !bytes.Equal(sum.Sum(nil), want) {
		err = errors.New("the destination returned another backup")
	}
	if err != nil {
		return summary, fmt.Errorf("verify %s: %w", name, err)
	}
	return summary, nil
}

func (a attempt) delete(ctx context.Context, id store.ID) error {
	if err := a.c.Store.Delete(ctx, id.Name()); err != nil {
		return err
	}
	a.dog.progress()
	return a.c.Store.Delete(ctx, id.ChecksumName())
}

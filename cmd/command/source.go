package command

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/latchkey-db/latchkey/backup/etcdsnapshot"
	"github.com/latchkey-db/latchkey/internal/format/backup"
	"github.com/latchkey-db/latchkey/internal/format/quota"
)

// source is a backup, of Latchkey or of etcd, that has been checked.
type source interface {
	Summary() backup.Summary
	// Save writes it as a backup of Latchkey, the same one each time.
	Save(w io.Writer) error
	// Keys visits the keys in order.
	Keys(visit func(*mvccpb.KeyValue) error) error
	Close() error
}

// openBackup opens and checks the backup at a path or URL.
func openBackup(ctx context.Context, arg string, skipHash bool, s Streams) (source, error) {
	return openSource(ctx, arg, skipHash, s, new(progress))
}

// openSource is openBackup that reports its steps to p.
func openSource(ctx context.Context, arg string, skipHash bool, s Streams, p *progress) (from source, err error) {
	defer func() {
		if err != nil && ctx.Err() != nil {
			err = errInterrupted
		}
	}()
	at, open, err := locate(ctx, arg, s)
	if err != nil {
		return nil, err
	}
	from, err = openOwn(open, p)
	if errors.Is(err, backup.ErrForeign) && at.Bucket == "" {
		p.set("verifying the etcd snapshot")
		from, err = openEtcd(open, at.Path, skipHash)
	}
	switch {
	case errors.Is(err, backup.ErrUnreadable):
		return nil, fmt.Errorf("%s: %w; the backup may be intact, so check the storage and retry", at, err)
	case errors.Is(err, backup.ErrDamaged):
		return nil, fmt.Errorf("%s: %w; use another copy or take a new backup", at, err)
	case errors.Is(err, backup.ErrForeign) && at.Bucket != "":
		return nil, fmt.Errorf("%s is not a Latchkey backup; if it is an etcd snapshot, download it first", at)
	case err != nil:
		return nil, fmt.Errorf("%s: %w", at, err)
	case from.Summary().Partial:
		return nil, fmt.Errorf("%s holds only one node's shards; use the backup that the node was restored from", at)
	}
	return from, nil
}

// openEtcd opens a local file if it starts like an etcd snapshot.
func openEtcd(open opener, path string, skipHash bool) (source, error) {
	r, _, err := open()
	if err != nil {
		return nil, err
	}
	head, err := io.ReadAll(io.LimitReader(r, backup.Align))
	if err := cmp.Or(err, r.Close()); err != nil {
		return nil, err
	}
	if !etcdsnapshot.Is(bytes.NewReader(head)) {
		return nil, backup.ErrForeign
	}
	return etcdsnapshot.Open(path, skipHash)
}

// own is a backup of Latchkey. It is read anew for each use, so that one in S3 needs no local space.
type own struct {
	open    opener
	summary backup.Summary
	quotas  []quota.Quota
}

func openOwn(open opener, p *progress) (o *own, err error) {
	o = &own{open: open}
	o.summary, err = open.metered(p, "verifying the backup").read(io.Discard, backup.Contents{Quota: func(q quota.Quota) { o.quotas = append(o.quotas, q) }})
	return o, err
}

// read checks the backup while it copies it to w.
func (open opener) read(w io.Writer, c backup.Contents) (backup.Summary, error) {
	r, size, err := open()
	if err != nil {
		return backup.Summary{}, err
	}
	summary, err := backup.Copy(w, r, size, c)
	return summary, cmp.Or(err, r.Close())
}

// Summary says what the backup holds.
func (o *own) Summary() backup.Summary { return o.summary }

// Save copies the backup.
func (o *own) Save(w io.Writer) error { return o.reread(w, backup.Contents{}) }

// Keys visits the keys in order.
func (o *own) Keys(visit func(*mvccpb.KeyValue) error) error {
	return o.reread(io.Discard, backup.Contents{Key: visit})
}

func (o *own) reread(w io.Writer, c backup.Contents) error {
	again, err := o.open.read(w, c)
	if errors.Is(err, context.Canceled) {
		return errInterrupted
	}
	if err == nil && again.Hash != o.summary.Hash {
		return errors.New("the backup was replaced while it was read; run the command again")
	}
	return err
}

// Close does nothing.
func (*own) Close() error { return nil }

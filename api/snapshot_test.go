package api

import (
	"bytes"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/latchkey-db/latchkey/api/apierr"
	"github.com/latchkey-db/latchkey/internal/format/backup"
)

func admitBackup() error { return nil }

// A backup of an announced size is sent while it is written, and must have that size.
func TestBackupAnnouncesItsSize(t *testing.T) {
	const size = 2*snapshotChunk + 1
	for rest, want := range map[int]error{snapshotChunk: errBackupSize, snapshotChunk + 1: nil, snapshotChunk + 2: errBackupSize} {
		remaining := make(chan uint64, 4)
		send := func(r *pb.SnapshotResponse) error { remaining <- r.GetRemainingBytes(); return nil }
		err := sendSnapshot(send, admitBackup, func(w *snapshotWriter) error {
			check(t, w.Announce(size))
			_, err := w.Write(make([]byte, snapshotChunk))
			check(t, err)
			if got := <-remaining; got != snapshotChunk+512 {
				t.Errorf("%d bytes remain after the first chunk", got)
			}
			_, err = w.Write(make([]byte, rest))
			return err
		})
		if !errors.Is(err, want) {
			t.Errorf("%d more bytes: %v, want %v", rest, err, want)
		}
	}
}

func TestSlowBackupClientIsDropped(t *testing.T) {
	for perChunk, want := range map[time.Duration]error{snapshotChunkTime: nil, 2 * time.Second: apierr.ErrSlowBackup, time.Hour: apierr.ErrSlowBackup} {
		synctest.Test(t, func(t *testing.T) {
			const size = 700 * snapshotChunk
			send := func(*pb.SnapshotResponse) error { time.Sleep(perChunk); return nil }
			began := time.Now()
			err := sendSnapshot(send, admitBackup, func(w *snapshotWriter) error {
				check(t, w.Announce(size))
				_, err := w.Write(make([]byte, size))
				if pinned := time.Since(began); pinned > 2*maxSnapshotLag {
					t.Errorf("%v per chunk: the view was pinned for %v", perChunk, pinned)
				}
				return err
			})
			if !errors.Is(err, want) {
				t.Errorf("%v per chunk: %v, want %v", perChunk, err, want)
			}
		})
	}
}

// The pass that computes a backup's size takes as long as the store is large.
func TestBackupIsNotSilentWhileItIsMeasured(t *testing.T) {
	part := bytes.Repeat([]byte{1}, snapshotChunk)
	slow := func(w io.Writer) (err error) {
		for i := 0; i < 100 && err == nil; i++ {
			time.Sleep(100 * time.Millisecond)
			_, err = w.Write(part)
		}
		return err
	}
	write := func(w *snapshotWriter) error { return backup.Stream(w, w, slow) }
	synctest.Test(t, func(t *testing.T) {
		var got, want bytes.Buffer
		last := time.Now()
		check(t, sendSnapshot(func(r *pb.SnapshotResponse) error {
			if silence := time.Since(last); silence > time.Second || len(r.Blob) == 0 && r.RemainingBytes == 0 {
				t.Errorf("%d bytes with %d remaining after %v", len(r.Blob), r.RemainingBytes, silence)
			}
			last = time.Now()
			got.Write(r.Blob)
			return nil
		}, admitBackup, write))
		if check(t, backup.Seal(&want, slow)); !bytes.Equal(got.Bytes(), want.Bytes()) {
			t.Error("the heartbeats changed the backup")
		}

		refused := errors.New("refused")
		err := sendSnapshot(func(*pb.SnapshotResponse) error {
			t.Error("a refused caller got a response")
			return nil
		}, func() error { return refused }, write)
		if !errors.Is(err, refused) {
			t.Errorf("a refused caller: %v", err)
		}
	})
}

package api

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"github.com/latchkey-db/latchkey/api/apierr"
	"github.com/latchkey-db/latchkey/auth"
	"github.com/latchkey-db/latchkey/internal/format/backup"
	"github.com/latchkey-db/latchkey/keyspace"
)

const (
	// snapshotChunk is the size in bytes of the chunks in which a backup is sent.
	snapshotChunk = 32 << 10
	// A backup pins a view, which holds back physical compaction. Its client may therefore fall at
	// most maxSnapshotLag behind a rate of one chunk per snapshotChunkTime.
	maxSnapshotLag    = 5 * time.Minute
	snapshotChunkTime = 500 * time.Millisecond
	// snapshotHeartbeat is the time between the empty responses that are sent while a backup's size is computed.
	snapshotHeartbeat = 500 * time.Millisecond
)

var errBackupSize = errors.New("the backup's size changed while it was sent; retry")

// Snapshot sends a backup of the keyspace in chunks, and last its SHA-256. It uses no disk space.
func (s *maintenanceService) Snapshot(_ *pb.SnapshotRequest, stream pb.Maintenance_SnapshotServer) error {
	checked, done := whileAllowed(s.gate, stream, (*auth.State).Admin)
	defer done()
	stream = &grpc.GenericServerStream[pb.SnapshotRequest, pb.SnapshotResponse]{ServerStream: checked}
	ctx := stream.Context()
	recheck, err := s.gate.Required(ctx, keyspace.NeedRoot)
	if err != nil {
		return err
	}
	defer since(s.metrics.snapshot, time.Now())
	err = sendSnapshot(stream.Send, recheck, func(w *snapshotWriter) error { return s.keyspace.WriteSnapshot(ctx, w, w) })
	if err != nil && ctx.Err() != nil {
		return apierr.EndOf(ctx)
	}
	return apierr.Status(err)
}

// sendSnapshot streams the backup that write produces, and calls admit before the first response. send runs on
// a separate goroutine, so that write can time out if the client stops reading.
func sendSnapshot(send func(*pb.SnapshotResponse) error, admit func() error, write func(*snapshotWriter) error) error {
	w := &snapshotWriter{
		admit: admit, slack: maxSnapshotLag, lastSent: time.Now(), out: make(chan *pb.SnapshotResponse), ended: make(chan struct{}),
	}
	sum := sha256.New()
	go func() {
		defer close(w.ended)
		for resp := range w.out {
			sum.Write(resp.Blob)
			w.sendErr = send(resp)
			if w.sendErr != nil {
				return
			}
		}
	}()
	err := func() error {
		defer func() {
			close(w.out)
			<-w.ended
		}()
		if err := write(w); err != nil {
			return err
		}
		return w.finish()
	}()
	switch {
	case w.sendErr != nil:
		return w.sendErr
	case errors.Is(err, apierr.ErrSlowBackup):
		return apierr.ErrSlowBackup
	case err != nil:
		return err
	}
	return send(&pb.SnapshotResponse{Blob: sum.Sum(nil), Version: ClusterVersion})
}

// snapshotWriter cuts a backup into responses. Each response says how many bytes remain, so the size must
// be announced first.
type snapshotWriter struct {
	admit func() error
	// size is without padding.
	size, written, sent int64
	buf                 []byte
	// slack is how much longer a send may wait for a slow client before the backup is aborted.
	slack time.Duration
	// lastSent is the time of the latest response, or of the request.
	lastSent time.Time

	out chan *pb.SnapshotResponse
	// ended is closed when the sending goroutine exits. sendErr then holds its error, if any.
	ended   chan struct{}
	sendErr error
}

// Measuring sends a response without data at intervals, so that a client does not take the first pass over a large store
// for a dead node. Its remaining bytes are a lower bound, and never 0, which a client may take for the end.
func (w *snapshotWriter) Measuring(size int64) error {
	if time.Since(w.lastSent) < snapshotHeartbeat {
		return nil
	}
	if err := w.admit(); err != nil {
		return err
	}
	return w.send(&pb.SnapshotResponse{RemainingBytes: uint64(max(size, 1)), Version: ClusterVersion})
}

// Announce sets the size of the backup.
func (w *snapshotWriter) Announce(size int64) error {
	if w.sent > 0 {
		return errBackupSize
	}
	w.size = size
	return w.admit()
}

// Write sends every chunk that p completes.
func (w *snapshotWriter) Write(p []byte) (int, error) {
	w.buf = append(w.buf, p...)
	w.written += int64(len(p))
	if w.written > w.size {
		return 0, errBackupSize
	}
	return len(p), w.flush(snapshotChunk)
}

// finish pads the backup and sends the rest.
func (w *snapshotWriter) finish() error {
	if w.written != w.size {
		return errBackupSize
	}
	w.buf = append(w.buf, make([]byte, w.padded()-w.size)...)
	return w.flush(1)
}

func (w *snapshotWriter) padded() int64 {
	return (w.size + backup.Align - 1) / backup.Align * backup.Align
}

// flush sends chunks while at least atLeast bytes are buffered. gRPC may keep a chunk, so its
// memory is not reused.
func (w *snapshotWriter) flush(atLeast int) error {
	for len(w.buf) >= atLeast {
		n := min(len(w.buf), snapshotChunk)
		w.sent += int64(n)
		resp := &pb.SnapshotResponse{RemainingBytes: uint64(w.padded() - w.sent), Blob: w.buf[:n:n], Version: ClusterVersion}
		w.buf = w.buf[n:]
		if err := w.send(resp); err != nil {
			return err
		}
	}
	return nil
}

// send passes a response to the sending goroutine.
func (w *snapshotWriter) send(resp *pb.SnapshotResponse) error {
	began := time.Now()
	select {
	case w.out <- resp:
	case <-w.ended:
		return fmt.Errorf("send backup: %w", w.sendErr)
	case <-time.After(w.slack):
		return apierr.ErrSlowBackup
	}
	w.lastSent = time.Now()
	w.slack = min(w.slack-w.lastSent.Sub(began)+snapshotChunkTime, maxSnapshotLag)
	return nil
}

package undo

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/client/hedge"
)

const (
	// pageBytes bounds a response, unless it has only one key.
	pageBytes = 16 << 20
	// patience is the number of timeouts for which a request is retried after its first failure.
	patience = 2
	// progressStep is the number of keys between two reports of progress.
	progressStep = 128
)

var anySize = grpc.MaxCallRecvMsgSize(math.MaxInt32)

// sizeFor bounds the response to a request for n keys.
func sizeFor(n int) grpc.CallOption {
	if n == 1 {
		return anySize
	}
	return grpc.MaxCallRecvMsgSize(pageBytes)
}

// Store is a client of the cluster.
type Store struct {
	kv       pb.KVClient
	watches  pb.WatchClient
	nodes    pb.MaintenanceClient
	timeout  time.Duration
	progress func(step string)
}

// NewStore returns a Store that gives each attempt of a request the timeout, and reports the state of its work to progress.
func NewStore(conn grpc.ClientConnInterface, timeout time.Duration, progress func(step string)) *Store {
	return &Store{
		kv: pb.NewKVClient(conn), watches: pb.NewWatchClient(conn), nodes: pb.NewMaintenanceClient(conn), timeout: timeout, progress: progress,
	}
}

var (
	// errResume marks a transient error that came after the attempt had done useful work.
	errResume = fmt.Errorf("%w: the stream was interrupted", hedge.ErrRetry)
	// errGaveUp marks a transient error whose retries are used up, so that an enclosing retry does not multiply them.
	errGaveUp = errors.New("retries failed")
)

// retry repeats an attempt after transient errors. It outwaits a quota's write rate. Its patience starts with the first
// failure, because a stream can work for any time before that.
func (s *Store) retry(ctx context.Context, attempt func() error) error {
	var backoff timing.Backoff
	for failing := (time.Time{}); ; {
		err := attempt()
		if failing.IsZero() || hedge.Overloaded(err) || errors.Is(err, errResume) {
			failing = time.Now()
		}
		if !hedge.Transient(err) || errors.Is(err, errGaveUp) {
			return err
		}
		if time.Since(failing) >= patience*s.timeout {
			return fmt.Errorf("%w: %w", errGaveUp, err)
		}
		if !timing.Sleep(ctx, hedge.RetryPause(&backoff, err)) {
			return ctx.Err()
		}
	}
}

func (s *Store) get(ctx context.Context, r *pb.RangeRequest, limit grpc.CallOption) (resp *pb.RangeResponse, err error) {
	err = s.retry(ctx, func() error {
		ctx, cancel := context.WithTimeout(ctx, s.timeout)
		defer cancel()
		resp, err = s.kv.Range(ctx, r, limit)
		return rpctypes.Error(err)
	})
	return resp, err
}

func (s *Store) txn(ctx context.Context, r *pb.TxnRequest) (*pb.TxnResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	resp, err := s.kv.Txn(ctx, r, sizeFor(len(r.Success)))
	return resp, rpctypes.Error(err)
}

// checkRoom keeps a write from raising NOSPACE, which would stop all acquires. Not every user may read the store's size.
func (s *Store) checkRoom(ctx context.Context, bytes int) error {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	status, err := s.nodes.Status(ctx, &pb.StatusRequest{})
	if hedge.Transient(err) {
		return err
	}
	if quota := status.GetDbSizeQuota(); quota > 0 && status.DbSize+int64(bytes) > quota/10*9 {
		return errNoRoom
	}
	return nil
}

// span returns the key and range end of a prefix. The empty prefix covers all keys.
func span(prefix []byte) (key, end []byte) {
	op := clientv3.OpGet(string(prefix), clientv3.WithPrefix())
	return op.KeyBytes(), op.RangeBytes()
}

// now returns the cluster's ID and a revision that includes every acknowledged write under the prefix.
func (s *Store) now(ctx context.Context, prefix []byte) (*pb.ResponseHeader, error) {
	key, end := span(prefix)
	resp, err := s.get(ctx, &pb.RangeRequest{Key: key, RangeEnd: end, CountOnly: true}, anySize)
	return resp.GetHeader(), err
}

// tooLarge reports whether a refused request may succeed with fewer keys. Only the texts identify most of these errors.
func tooLarge(err error) bool {
	if err == nil {
		return false
	}
	text := err.Error()
	return errors.Is(err, rpctypes.ErrTooManyOps) || errors.Is(err, rpctypes.ErrRequestTooLarge) || strings.Contains(text, "message larger than max") ||
		strings.Contains(text, "response would be too large") || strings.Contains(text, "writes to several shards")
}

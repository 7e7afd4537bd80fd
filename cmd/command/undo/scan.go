package undo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/latchkey-db/latchkey/internal/base/keys"
	"github.com/latchkey-db/latchkey/internal/client/hedge"
)

// pageKeys bounds a page from a server without RangeStream.
const pageKeys = 2048

// scanner reads a range at one revision.
type scanner struct {
	store *Store
	// rest selects the keys that have not been visited.
	rest  *pb.RangeRequest
	visit func(*mvccpb.KeyValue) (more bool)
	// chunks counts the responses that had keys.
	chunks int
}

// scan yields the keys under a prefix at a revision, in order. An error ends the sequence. It prefers a stream,
// because the server counts all remaining keys for each page, which at a past revision means reading them.
func (s *Store) scan(ctx context.Context, prefix []byte, rev int64) iter.Seq2[*mvccpb.KeyValue, error] {
	return func(yield func(*mvccpb.KeyValue, error) bool) {
		key, end := span(prefix)
		sc := scanner{
			store: s, rest: &pb.RangeRequest{Key: key, RangeEnd: end, Revision: rev},
			visit: func(kv *mvccpb.KeyValue) bool { return yield(kv, nil) },
		}
		err := s.retry(ctx, func() error {
			before := sc.chunks
			err := sc.stream(ctx)
			if hedge.Transient(err) && sc.chunks > before {
				return fmt.Errorf("%w: %w", errResume, err)
			}
			return err
		})
		if status.Code(err) == codes.Unimplemented {
			err = sc.pages(ctx)
		}
		if err != nil {
			yield(nil, err)
		}
	}
}

// take visits the keys of a response, and reports whether the visitor wants more.
func (sc *scanner) take(kvs []*mvccpb.KeyValue) (more bool) {
	for _, kv := range kvs {
		if !sc.visit(kv) {
			return false
		}
	}
	if len(kvs) > 0 {
		sc.rest.Key, sc.chunks = keys.Next(kvs[len(kvs)-1].Key), sc.chunks+1
	}
	return true
}

// stream reads the rest with one RangeStream. Only the waits for the server count as silence, not the visitor's time.
func (sc *scanner) stream(ctx context.Context) error {
	streamCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	var stream pb.KV_RangeStreamClient
	for {
		var chunk *pb.RangeStreamResponse
		var err error
		silence := sc.store.supervise(ctx, sc.rest.Key, sc.rest.RangeEnd, cancel)
		if stream == nil {
			stream, err = sc.store.kv.RangeStream(streamCtx, sc.rest, anySize)
		}
		if err == nil {
			chunk, err = stream.Recv()
		}
		switch failed := silence.stop(); {
		case errors.Is(err, io.EOF):
			return nil
		case failed != nil:
			return failed
		case err != nil:
			return rpctypes.Error(err)
		case !sc.take(chunk.GetRangeResponse().GetKvs()):
			return nil
		}
	}
}

// pages reads the rest with one Range after another.
func (sc *scanner) pages(ctx context.Context) error {
	for sc.rest.Limit = 8; ; {
		page, err := sc.store.get(ctx, sc.rest, sizeFor(int(sc.rest.Limit)))
		if tooLarge(err) && sc.rest.Limit > 1 {
			sc.rest.Limit = 1
			continue
		}
		if err != nil || !sc.take(page.Kvs) || !page.More {
			return err
		}
		bytes := 0
		for _, kv := range page.Kvs {
			bytes += len(kv.Key) + len(kv.Value)
		}
		if bytes < pageBytes/8 {
			sc.rest.Limit = min(2*sc.rest.Limit, pageKeys)
		}
	}
}

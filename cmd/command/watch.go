package command

import (
	"context"
	"errors"
	"io"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	latchkeyv1 "github.com/latchkey-db/latchkey/api/latchkey/v1"
	"github.com/latchkey-db/latchkey/internal/base/timing"
	"github.com/latchkey-db/latchkey/internal/client/hedge"
)

// watchKeepAlive is gRPC's shortest ping interval. An unanswered ping ends a stream to a frozen node.
const watchKeepAlive = 10 * time.Second

// watch prints events until ctx ends. If its node fails, it resumes at another one after the last
// revision that it received. It gives up on an unreachable cluster only before the first response.
func (in *inspector) watch(ctx context.Context, args []string) error {
	name, began, started := args[0], time.Now(), false
	var backoff timing.Backoff
	for {
		err := in.follow(ctx, name, func(resp *latchkeyv1.WatchResponse) error {
			if !started {
				in.out.eventRow("REVISION", "EVENT", "TOKEN", "CLIENT", "REASON")
			}
			started, in.from = true, max(in.from, resp.Revision+1)
			for _, event := range resp.Events {
				in.out.event(name, resp.Revision, event)
			}
			return in.out.flush()
		})
		retry := hedge.Transient(err) || errors.Is(err, errNoAnswer) || errors.Is(err, io.EOF)
		if ctx.Err() == nil && (!retry || !started && time.Since(began) >= in.commandTimeout) {
			return err
		}
		if !timing.Sleep(ctx, hedge.RetryPause(&backoff, err)) {
			return nil
		}
	}
}

// follow passes the responses of one stream to handle, until the stream fails.
func (in *inspector) follow(ctx context.Context, name string, handle func(*latchkeyv1.WatchResponse) error) error {
	ctx, cancel := context.WithCancelCause(clientv3.WithRequireLeader(ctx))
	defer cancel(nil)
	first := time.AfterFunc(in.commandTimeout, func() { cancel(errNoAnswer) })
	defer first.Stop()
	stream, err := in.locks.Watch(ctx, &latchkeyv1.WatchRequest{LockKey: name, FromRevision: in.from}, anySize)
	for err == nil {
		var resp *latchkeyv1.WatchResponse
		if resp, err = stream.Recv(); err == nil {
			first.Stop()
			err = handle(resp)
		}
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

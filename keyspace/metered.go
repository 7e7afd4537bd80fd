package keyspace

import (
	"context"
	"errors"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/latchkey-db/latchkey/internal/admission/budget"
	"github.com/latchkey-db/latchkey/keyspace/validate"
	"github.com/latchkey-db/latchkey/router"
)

// ResponseMeterKey is the context key of a *budget.Meter. A call whose response has the keys that it reads must provide
// one, and release it after sending. Any other call provides nil.
type ResponseMeterKey struct{}

// metered runs call and charges its result to a memory budget. If memory is short, it waits and retries. Memory for a client's
// response stays reserved until that is sent. Other memory is released on return, so that a lock waiter holds none.
func metered[Request, Response any](
	ctx context.Context, budgets *budget.Set, call func(context.Context, Request) (*Response, error), req Request,
) (resp *Response, err error) {
	if budget.MeterOf(ctx) != nil {
		return call(ctx, req) // the caller runs a meter of its own
	}
	meter, _ := ctx.Value(ResponseMeterKey{}).(*budget.Meter)
	if meter == nil {
		meter = new(budgets.LockMeter())
		defer meter.Release()
	}
	ctx = budget.WithMeter(ctx, meter)
	err = meter.Run(ctx, func() error {
		resp, err = call(ctx, req)
		return err
	})
	return resp, err
}

// meteredRead charges a read to a memory budget. If a page of lock entries (router.Entries) is too large for the budget,
// it retries with a lower limit.
func (k *Keyspace) meteredRead(ctx context.Context, q router.Query) (*pb.RangeResponse, error) {
	for {
		resp, err := metered(ctx, k.budgets, k.timedRead, q)
		if q.Filter != router.Entries || !errors.Is(err, budget.ErrTooLarge) || q.Range.GetLimit() <= 1 {
			return resp, err
		}
		q.Range = proto.CloneOf(q.Range)
		q.Range.Limit = max(q.Range.Limit/4, 1)
	}
}

// meteredWrite charges a batch to a memory budget if a response can contain keys.
func (k *Keyspace) meteredWrite(ctx context.Context, b router.Batch) {
	if !slices.ContainsFunc(b.Writes, mayReturnKeys) {
		k.timedWrite(ctx, b)
		return
	}
	_, err := metered(ctx, k.budgets, func(ctx context.Context, b router.Batch) (*struct{}, error) {
		k.timedWrite(ctx, b)
		return nil, b.TakeErr()
	}, b)
	b.Fail(err)
}

func mayReturnKeys(w *router.Write) bool {
	switch r := w.Request.(type) {
	case interface{ GetPrevKv() bool }:
		return r.GetPrevKv()
	case *pb.TxnRequest:
		return !validate.OnlyDeletes(r) || w.Size() > budget.FreeBytes
	}
	return false
}
